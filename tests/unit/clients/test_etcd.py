"""Test that Patroni's key range in etcd covers exactly this cluster's keys."""

from __future__ import annotations

import base64

import httpx
import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import etcd, etcd_users
from citadelle.clients.etcd import EtcdError
from tests.unit import factory


def range_of(text: str) -> tuple[bytes, bytes]:
    """Return a range as etcd compares it: from the first key, up to the second, excluded."""
    found = etcd.range_of(text)
    first, end = (base64.b64decode(str(found[key])) for key in ("key", "range_end"))
    return first, end


def test_prefix_is_the_cluster_s_own() -> None:
    """Without the final slash, « prod » would also own the keys of « prod2 »."""
    assert etcd.prefix(factory.topology(CLUSTER_NAME="prod")) == "/service/prod/"


def test_range_starts_at_the_prefix_and_ends_after_it() -> None:
    """Incrementing the last byte selects exactly the keys that start with the prefix."""
    assert range_of("/service/prod/") == (b"/service/prod/", b"/service/prod0")


@pytest.mark.parametrize(
    ("key", "inside"),
    [
        ("/service/prod/", True),
        ("/service/prod/leader", True),
        ("/service/prod/members/pg1", True),
        ("/service/prod", False),
        ("/service/prod2/leader", False),
        ("/service/prod-2/leader", False),
        ("/service/autre/leader", False),
        ("/", False),
    ],
)
def test_range_holds_this_cluster_only(key: str, *, inside: bool) -> None:
    """Two clusters in one etcd do not see each other."""
    first, end = range_of("/service/prod/")

    assert (first <= key.encode() < end) is inside


class RefusingEtcd:
    """A fake etcd that refuses every request with a given message."""

    def __init__(self, message: str) -> None:
        self.message = message

    def call(self, _path: str, _body: dict[str, object]) -> dict[str, object]:
        """Refuse, in etcd's own words."""
        raise EtcdError(self.message)


@pytest.mark.parametrize("message", ["user name already exists", "role name already exists"])
def test_answer_that_was_late_is_no_failure(message: str) -> None:
    """A retry finds that the first attempt, which timed out, had succeeded."""
    late = RefusingEtcd(f"etcdserver: {message}")
    etcd_users._add(late, "/auth/user/add", {})  # type: ignore[arg-type]  # asked only


def test_denied_user_creation_is_an_error() -> None:
    """Any error other than « already exists » means that the user was not added."""
    late = RefusingEtcd("etcdserver: permission denied")
    with pytest.raises(EtcdError, match="permission denied"):
        etcd_users._add(late, "/auth/user/add", {})  # type: ignore[arg-type]  # asked only


def test_member_that_answers_without_json_is_skipped(monkeypatch):
    """The next member is asked, and the operator gets a message if none is left."""
    answers = {"etcd1": httpx.Response(503, text="busy"), "etcd2": httpx.Response(200, json={})}
    client = object.__new__(etcd.Etcd)
    client.nodes, client.token = tuple(answers), ""
    monkeypatch.setattr(client, "_request", lambda node, *_, **__: answers[node])

    assert client.call("/kv/range", {}) == {}
    with pytest.raises(CitadelleError, match="Aucun membre etcd ne répond"):
        client.call("/kv/range", {}, ("etcd1",))
