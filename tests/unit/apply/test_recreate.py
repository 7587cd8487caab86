"""Replaced when something changed, restarted when not, networks left alone."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from citadelle.apply import recreate
from citadelle.apply.recreate import renew
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import compose, containers, delivery
from tests.laboratory import CONTAINERS
from tests.unit.factory import CLUSTER

HOME = Home(Path("nowhere"))


class Engine:
    """Containers with a hash and a number of starts; compose replaces those whose hash differs."""

    def __init__(self) -> None:
        self.wanted: dict[str, str] = {}
        self.hashes: dict[str, str] = {}
        self.starts: dict[str, int] = {}
        self.restarted: list[str] = []
        self.composed: list[str] = []

    def docker(self, *argv: str, **_: object) -> str:
        """Answer `compose config`, `compose up` and `restart`."""
        if "--hash" in argv:
            return "".join(f"{name} {self.wanted.get(name, 'h')}\n" for name in argv[-1].split(","))
        if "up" in argv:
            self._up(argv[argv.index("--no-deps") + 1 :])
        if argv[0] == "restart":
            self.restarted = [CLUSTER.topology.short(name) for name in argv[3:]]
        return ""

    def inspect(self, _kind: str, *names: str) -> list[dict[str, Any]]:
        """Describe containers."""
        return [self._container(CLUSTER.topology.short(name)) for name in names]

    def _up(self, names: tuple[str, ...]) -> None:
        self.composed = list(names)
        for name in names:
            if self.wanted.get(name, "h") != self.hashes.get(name, "h"):
                self.hashes[name] = self.wanted.get(name, "h")
                self.starts[name] = self.starts.get(name, 0) + 1

    def _container(self, name: str) -> dict[str, Any]:
        labels = {recreate.HASH_LABEL: self.hashes.get(name, "h")}
        state = {"StartedAt": str(self.starts.get(name, 0))}
        return {"Id": name, "State": state, "Config": {"Labels": labels}}


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> Engine:
    """An engine without containers."""
    found = Engine()
    monkeypatch.setattr(engine, "docker", found.docker)
    monkeypatch.setattr(engine, "inspect", found.inspect)
    return found


def test_unchanged_is_restarted(fake: Engine) -> None:
    """Without compose, which takes time while clients wait."""
    renew(CLUSTER, ("haproxy1",))

    assert (fake.composed, fake.restarted) == ([], ["haproxy1"])


def test_changed_is_replaced(fake: Engine) -> None:
    """Once: a new container needs no restart."""
    fake.wanted["haproxy1"] = "autre"
    renew(CLUSTER, ("haproxy1",))

    assert (fake.composed, fake.restarted) == (["haproxy1"], [])


def test_outdated_by_files_or_by_definition(monkeypatch: pytest.MonkeyPatch) -> None:
    """In a pod, the hash says nothing: compose counts the identity of the network's holder."""
    labels = {"Labels": {recreate.HASH_LABEL: "ancien"}}
    modes = {"haproxy1": "citadelle_pg", "pg1": "container:abc", "etcd1": "container:def"}
    found = {n: {"Config": labels, "HostConfig": {"NetworkMode": m}} for n, m in modes.items()}
    monkeypatch.setattr(containers, "inspected", lambda _: found)
    monkeypatch.setattr(delivery, "pending", lambda _: ["pg1"])
    monkeypatch.setattr(engine, "docker", lambda *_, **_k: "haproxy1 neuf\npg1 neuf\netcd1 neuf\n")

    assert recreate.outdated(CLUSTER) == {"haproxy1", "pg1"}


@pytest.mark.parametrize(
    ("outdated", "wanted", "waits"),
    [
        ({"pg1"}, {}, "pg1"),
        (set(), {"IMAGE_TAG": "neuf"}, "IMAGE_TAG"),
        (set(), {compose.FILTERS: "neuf", "NOUVEAU": "1"}, ""),
    ],
)
def test_what_waits_is_not_applied_by_the_way(
    monkeypatch: pytest.MonkeyPatch, outdated: set[str], wanted: dict[str, str], waits: str
) -> None:
    """Filters are loaded anew while all runs, and an older memory has fewer names."""
    known = {"IMAGE_TAG": "ancien", compose.FILTERS: "ancien"}
    monkeypatch.setattr(compose, "ensure", lambda _: Path())
    monkeypatch.setattr(compose, "read_env", lambda _: known)
    monkeypatch.setattr(compose, "wanted", lambda _: known | wanted)
    monkeypatch.setattr(recreate, "outdated", lambda _: outdated)
    refused = pytest.raises(CitadelleError, match=waits) if waits else nullcontext()

    with refused:
        recreate.refuse_pending(CLUSTER)


def test_network_is_not_restarted(fake: Engine) -> None:
    """It would be taken from those that live in it."""
    renew(CLUSTER, ("pg1-net", "pg1"))

    assert fake.restarted == ["pg1"]


def test_part_of_a_machine_may_have_changed(fake: Engine) -> None:
    """The rest is restarted all the same."""
    fake.wanted["pgbouncer1"] = "autre"
    renew(CLUSTER, ("pgbouncer1-net", "pgbouncer1"))

    assert (fake.composed, fake.restarted) == (["pgbouncer1-net", "pgbouncer1"], [])


@pytest.mark.parametrize(
    ("machine", "expected"),
    [
        ("etcd1", ("etcd1-net", "etcd1")),
        ("pg2", ("pg2-net", "pg2", "pg2-gw", "pg2-log", "pg2-agent", "pg2-metrics")),
        ("haproxy2", ("haproxy2",)),
        ("pgbouncer1", ("pgbouncer1-net", "pgbouncer1", "pgbouncer1-metrics")),
    ],
)
def test_machine_s_containers(machine: str, expected: tuple[str, ...]) -> None:
    """Its network first."""
    assert CLUSTER.topology.services(machine) == expected


def test_every_container_belongs_to_a_machine() -> None:
    """A roll of everything leaves none out."""
    topology = CLUSTER.topology
    found = [name for node in topology.nodes for name in topology.services(node)]

    assert sorted(found) == sorted(c.name for c in CONTAINERS)
