"""Test how the failover agent tells dead peers from silent ones, and which it asks next."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from failover.others import GONE, Etcd, Nodes

DISCONNECTED = http.client.RemoteDisconnected("")


class Answers:
    """A fake HTTPSConnection, in which each request gets the next scripted status or error."""

    def __init__(self, *answers: tuple[int, dict[str, Any]] | Exception) -> None:
        self.answers = list(answers)
        self.asked: list[tuple[str, str, str]] = []  # host, path, token

    def __call__(self, host: str, *_: object, **__: object) -> Any:  # noqa: ANN401  # a connection
        """Open a connection."""

        def request(_method: str, path: str, _body: str = "", headers: Any = None) -> None:  # noqa: ANN401
            self.asked.append((host, path, (headers or {}).get("Authorization", "")))
            if isinstance(self.answers[0], Exception):
                raise self.answers.pop(0)  # type: ignore[misc]  # checked above

        sock = SimpleNamespace(settimeout=lambda _: None)
        still = {"connect": lambda: None, "close": lambda: None, "sock": sock}
        return SimpleNamespace(request=request, getresponse=self._response, **still)

    def _response(self) -> Any:  # noqa: ANN401  # an HTTP response
        status, said = self.answers.pop(0)  # type: ignore[misc]  # errors were raised by `request`
        text = json.dumps(said)
        return SimpleNamespace(status=status, read=lambda: text, getheader=said.get)


Script = Callable[..., Answers]


@pytest.fixture
def answers(monkeypatch: pytest.MonkeyPatch) -> Script:
    """Return a function that scripts the answers to the next requests."""

    def script(*found: tuple[int, dict[str, Any]] | Exception) -> Answers:
        made = Answers(*found)
        monkeypatch.setattr(http.client, "HTTPSConnection", made)
        return made

    monkeypatch.setattr(ssl, "create_default_context", lambda **_: _tls())
    return script


def _tls() -> SimpleNamespace:
    return SimpleNamespace(load_cert_chain=lambda *_: None)


@pytest.fixture
def port() -> Iterator[int]:
    """Return a port of this machine on which something listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def nodes(port: int) -> Nodes:
    """Return a client of nodes whose PostgreSQL is expected on this port."""
    place = {"connect_address": f"pg2:{port}"}
    tls = {"cacert": "", "certfile": "", "keyfile": ""}
    return Nodes({"restapi": place, "postgresql": place, "ctl": tls})


def etcd() -> Etcd:
    """Return a client of three members."""
    tls = {"cacert": "", "cert": "", "key": ""}
    user = {"username": "patroni", "password": "secret"}
    return Etcd({"hosts": ["etcd1:2379", "etcd2:2379", "etcd3:2379"], **tls, **user})


ANSWERED = {
    "sert": ((200, {}), ""),
    "ne sert plus": ((503, {}), "Patroni y répond 503"),
    "muet": (TimeoutError(), "ne répond pas"),
    "coupé": (BrokenPipeError(), "ne répond pas"),
    # PostgreSQL still listens, so either the gateway is restarting or only Patroni is dead.
    "passerelle morte": (ConnectionRefusedError(), "Patroni n'y tourne plus"),
    "Patroni mort": (DISCONNECTED, "Patroni n'y tourne plus"),
}


@pytest.mark.parametrize(("answer", "expected"), ANSWERED.values(), ids=ANSWERED)
def test_only_status_200_is_healthy(answers: Script, port: int, answer: Any, expected: str) -> None:  # noqa: ANN401
    """Only status 200 is healthy, and the gateway hangs up when Patroni is dead."""
    answers(answer)

    assert nodes(port).ask("127.0.0.1", "/primary") == expected


@pytest.mark.parametrize("answer", [ConnectionRefusedError(), DISCONNECTED])
def test_node_is_gone_when_nothing_listens(answers: Script, answer: Any) -> None:  # noqa: ANN401
    """A node is gone when neither Patroni nor PostgreSQL listens."""
    answers(answer)
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]

    assert nodes(port).ask("127.0.0.1", "/primary") == GONE


def test_next_member_when_one_dies(answers: Script) -> None:
    """The same token is used, since every member knows it."""
    seen = answers((200, {"token": "t"}), (200, {}), ConnectionResetError(), (200, {"kvs": []}))
    client = etcd()
    client.call("/kv/range", {})

    assert client.call("/kv/range", {}) == {"kvs": []}
    assert seen.asked[2:] == [("etcd1", "/v3/kv/range", "t"), ("etcd2", "/v3/kv/range", "t")]


def test_refused_token_is_replaced(answers: Script) -> None:
    """A member that has restarted has forgotten its tokens."""
    refused = (401, {"message": "etcdserver: invalid auth token"})
    answers((200, {"token": "old"}), refused, (200, {"token": "new"}), (200, {"kvs": []}))

    assert etcd().call("/kv/range", {}) == {"kvs": []}


def test_token_is_replaced_before_members_forget_it(
    answers: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The members that the client does not use forget its token after 300 s."""
    seen = answers(*[(200, {"token": "t"}), (200, {})] * 2)
    client, now = etcd(), time.monotonic()
    client.call("/kv/range", {})
    monkeypatch.setattr(time, "monotonic", lambda: now + 299)
    client.call("/kv/range", {})

    assert [path for _, path, _ in seen.asked].count("/v3/auth/authenticate") == 2


def test_no_member_at_all(answers: Script) -> None:
    """Each member is tried once, and the last error is raised."""
    seen = answers(TimeoutError(), TimeoutError(), TimeoutError("le dernier"))

    with pytest.raises(TimeoutError, match="le dernier"):
        etcd().call("/kv/range", {})
    assert [host for host, _, _ in seen.asked] == ["etcd1", "etcd2", "etcd3"]
