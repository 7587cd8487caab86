"""Test that the audit detects etcd permissions beyond its two users and their roles."""

from __future__ import annotations

from typing import Any

import httpx
import pytest

from citadelle.audit.controls import dcs
from citadelle.audit.inspection import versions
from citadelle.base.errors import CitadelleError
from citadelle.clients import etcd, https
from citadelle.clients.etcd import EtcdError
from citadelle.clients.etcd_users import PATRONI_ROLE
from tests.laboratory import ETCD
from tests.unit import factory

TOPOLOGY = factory.topology()
PREFIX = etcd.range_of(etcd.prefix(TOPOLOGY))
OWN = [PREFIX | {"permType": "READWRITE"}]
DENIED = EtcdError("etcdserver: permission denied")
NEIGHBOUR = etcd.range_of(f"/service/{TOPOLOGY.settings.cluster_name}2/")
EVERYTHING: dict[str, object] = {"key": "AA==", "range_end": "AA=="}


class Quorum:
    """A compliant fake etcd, of which each test changes one thing."""

    def __init__(self) -> None:
        self.stranger: Exception | None = EtcdError("etcdserver: user name is empty")
        self.users = {"root": ["root"], "patroni": ["patroni"]}
        self.granted = [dict(permission) for permission in OWN]
        self.denied: dict[str, Exception | None] = dict.fromkeys(
            (str(NEIGHBOUR), str(EVERYTHING), "{}"), DENIED
        )
        self.leases = 3
        self.profiler = dict.fromkeys(ETCD, 404)
        self.versions = dict.fromkeys(ETCD, "etcd Version: 3.5.30")

    def call(self, user: str, path: str, body: dict[str, object]) -> dict[str, Any]:
        """Answer a user's request; an empty name means that no password was given."""
        if not user:
            return self._unless(self.stranger)
        if user == "patroni":
            return self._unless(self.denied[str(body)])
        if path == "/auth/user/list":
            return {"users": list(self.users)}
        if path == "/auth/user/get":
            return {"roles": self.users[str(body["name"])]}
        if path == "/lease/leases":
            return {"leases": [{"ID": str(number)} for number in range(self.leases)]}
        assert (path, body) == ("/auth/role/get", {"role": PATRONI_ROLE})
        return {"perm": self.granted}

    @staticmethod
    def _unless(refusal: Exception | None) -> dict[str, Any]:
        if refusal is not None:
            raise refusal
        return {"kvs": []}

    def request(self, *argv: object, server_name: str) -> httpx.Response:
        """Return what a member answers about its profiler."""
        _, _, address, _, path = argv
        assert (address, path) == (TOPOLOGY.inside(server_name, "dcs"), "/debug/pprof/")
        return httpx.Response(self.profiler[server_name])


class Client:
    """A fake etcd client, with only the methods that the controls use."""

    def __init__(self, quorum: Quorum) -> None:
        self.quorum, self.user = quorum, ""

    def login(self, user: str, _password: str) -> None:
        """Make the next calls as this user."""
        self.user = user

    def call(self, path: str, body: dict[str, object]) -> dict[str, Any]:
        """Ask the quorum."""
        return self.quorum.call(self.user, path, body)


@pytest.fixture
def quorum(monkeypatch: pytest.MonkeyPatch) -> Quorum:
    """Return the etcd that the controls below ask."""
    found = Quorum()
    monkeypatch.setattr(dcs, "Etcd", lambda *_: Client(found))
    monkeypatch.setattr(https, "context", lambda *_: None)
    monkeypatch.setattr(https, "request", found.request)
    monkeypatch.setattr(versions, "reported", lambda *_: found.versions)
    return found


def failing() -> set[str]:
    """Return the controls of etcd that fail."""
    cluster = factory.cluster()
    return {c.identifier for c in dcs.CONTROLS if not c.check(cluster).ok}


def test_our_etcd_passes(quorum: Quorum) -> None:
    assert failing() == set()


@pytest.mark.parametrize("said", [None, EtcdError("etcdserver: not capable")])
def test_access_without_a_password_is_reported(quorum: Quorum, said: Exception | None) -> None:
    """Authentication is off, or the refusal has a cause other than the missing password."""
    quorum.stranger = said

    assert failing() == {"ET-01"}


@pytest.mark.parametrize(
    "users",
    [
        {"root": ["root"], "patroni": ["patroni"], "intrus": []},
        {"root": ["root"], "patroni": ["patroni", "root"]},
        {"root": ["root"]},
        {},
    ],
)
def test_other_users_or_roles_are_seen(quorum: Quorum, users: dict[str, list[str]]) -> None:
    quorum.users = users

    assert failing() == {"ET-02"}


@pytest.mark.parametrize(
    "granted",
    [
        [*OWN, {"key": "L2F1dHJl", "permType": "READWRITE"}],
        [NEIGHBOUR | {"permType": "READWRITE"}],
        [EVERYTHING | {"permType": "READWRITE"}],
        [PREFIX | {"permType": "READ"}],
        [],
    ],
)
def test_other_permissions_are_seen(quorum: Quorum, granted: list[dict[str, object]]) -> None:
    quorum.granted = granted

    assert failing() == {"ET-03"}


@pytest.mark.parametrize("place", [str(NEIGHBOUR), str(EVERYTHING), "{}"])
@pytest.mark.parametrize("said", [None, EtcdError("etcdserver: not capable")])
def test_patroni_that_reads_more_is_seen(
    quorum: Quorum, place: str, said: Exception | None
) -> None:
    """Patroni must be denied other keys and the list of users; another error is not a denial."""
    quorum.denied[place] = said

    assert failing() == {"ET-04"}


def test_flood_of_leases_is_seen(quorum: Quorum) -> None:
    """Creating leases needs only a certificate, and can fill the members' memory."""
    quorum.leases = 1000

    assert failing() == {"ET-07"}


@pytest.mark.parametrize("node", ETCD)
def test_profiler_is_seen(quorum: Quorum, node: str) -> None:
    """The profiler exposes memory, and so keys, to any holder of a certificate."""
    quorum.profiler[node] = 200

    assert failing() == {"ET-05"}


@pytest.mark.parametrize("version", ["etcd Version: 3.5.29", "etcd Version: 3.4.99", ""])
def test_older_etcd_is_seen(quorum: Quorum, version: str) -> None:
    """A mirror may have replayed an old Debian index, or an old image may have been restored."""
    quorum.versions["etcd2"] = version

    assert failing() == {"ET-06"}


@pytest.mark.parametrize("said", ["etcdserver: request timed out", "etcdserver: no leader"])
@pytest.mark.parametrize("name", ["ET-01", "ET-04"])
def test_unavailable_etcd_is_unverifiable(quorum: Quorum, name: str, said: str) -> None:
    quorum.stranger = quorum.denied[str(EVERYTHING)] = EtcdError(said)
    (control,) = [one for one in dcs.CONTROLS if one.identifier == name]

    with pytest.raises(CitadelleError, match="pas répondu"):
        control.check(factory.cluster())
