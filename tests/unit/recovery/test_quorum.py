"""Test the configuration, secrets and checks of the start that forms a one-member etcd quorum."""

from __future__ import annotations

import base64
import json
from typing import Any

import pytest
import yaml

from citadelle import pki
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.etcd import prefix
from citadelle.deploy import render
from citadelle.recovery.dr import quorum
from tests.laboratory import CONTAINERS
from tests.unit import factory

CLUSTER = factory.cluster()
HOME = Home(factory.__file__)  # type: ignore[arg-type]  # never read


@pytest.fixture(autouse=True)
def _fingerprint(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fake the CA's fingerprint, since there are no certificates on disk."""
    monkeypatch.setattr(pki, "fingerprint", lambda _home: "empreinte")


def row(name: str, value: str) -> dict[str, str]:
    """Return a key of Patroni's as the JSON gateway gives it."""
    key = f"{prefix(CLUSTER.topology)}{name}"
    return {k: base64.b64encode(v.encode()).decode() for k, v in (("key", key), ("value", value))}


ANSWERS: list[dict[str, Any]] = [
    {"code": 3, "message": "etcdserver: user name is empty"},
    {"token": "x"},
    {"members": [{"name": "etcd3"}]},
    {"users": ["patroni", "root"]},
    {"roles": ["patroni", "root"]},
    {"kvs": [row("leader", "pg1"), row("status", '{"optime": 84154776, "slots": {}}')]},
]


def test_only_what_the_start_needs_differs() -> None:
    """Certificates, names and authentication stay the member's own."""
    found = quorum.configuration(CLUSTER, "etcd3", copy=False)
    container = next(c for c in CONTAINERS if c.name == "etcd3")
    usual = yaml.safe_load(render.files(CLUSTER.topology, container, "empreinte")["etcd.yml"])
    changed = {key for key in found if found[key] != usual.get(key)}

    assert changed == {
        "force-new-cluster",
        "log-outputs",
        *(f"listen-{who}-urls" for who in ("peer", "client", "metrics")),
    }
    assert "stdout" not in found["log-outputs"]  # it carries the responses


def test_a_rehearsal_has_its_own_data() -> None:
    """The rehearsal works on a copy in memory, and mounts the member's data read-only."""
    assert (
        quorum.configuration(CLUSTER, "etcd3", copy=True)["data-dir"] == "/tmp/data"
    )  # a path inside the container


def test_rehearsal_reads_the_state_of_a_member(monkeypatch: pytest.MonkeyPatch) -> None:
    """The rehearsal reads the members, users, roles and the primary's last recorded position."""
    commands = _engine(monkeypatch, ANSWERS)
    past = quorum.rehearse(CLUSTER, "etcd3")

    assert (past.members, past.leader, past.optime) == (("etcd3",), "pg1", 84154776)
    assert quorum.problems(past, "etcd3") == []
    (started,) = [argv for argv in commands if argv[0] == "run"]
    assert any(word.endswith("data-etcd3:/source:ro") for word in started)
    assert "--network=none" in started


def test_no_password_on_a_command_line(monkeypatch: pytest.MonkeyPatch) -> None:
    """Root's password is passed on standard input."""
    commands = _engine(monkeypatch, ANSWERS)
    quorum.rehearse(CLUSTER, "etcd3")
    secret = CLUSTER.settings.etcd_root_password.reveal()

    assert not any(secret in word for argv in commands for word in argv)


def test_an_open_quorum_is_a_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    """A request that is not authenticated must be refused."""
    _engine(monkeypatch, [{"users": ["root"]}, *ANSWERS[1:]])
    past = quorum.rehearse(CLUSTER, "etcd3")

    assert quorum.problems(past, "etcd3") == ["l'authentification d'etcd est éteinte"]


@pytest.mark.parametrize("status", ["", "{", "{}", '{"optime": null}'])
def test_no_position_is_unknown(monkeypatch: pytest.MonkeyPatch, status: str) -> None:
    """A missing position must not be read as zero."""
    _engine(monkeypatch, [*ANSWERS[:-1], {"kvs": [row("status", status)]}])

    assert quorum.rehearse(CLUSTER, "etcd3").optime is None


def _engine(
    monkeypatch: pytest.MonkeyPatch, answers: list[dict[str, Any]]
) -> list[tuple[str, ...]]:
    """Make `docker run` print these answers, and return the list of recorded commands."""
    commands: list[tuple[str, ...]] = []

    def docker(*argv: str, **_options: Any) -> str:  # noqa: ANN401  # the engine's own
        commands.append(argv)
        return "\n".join(map(json.dumps, answers)) if argv[0] == "run" else ""

    monkeypatch.setattr(engine.cli, "docker", docker)
    monkeypatch.setattr(
        engine.containers, "get", lambda name: engine.Container(name, image_id="sha256:image")
    )
    return commands
