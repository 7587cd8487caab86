"""Test undoing a fault twice, or when the engine fails; tests/resilience injects the faults."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from citadelle.apply.components import etcd_member
from citadelle.base.errors import CitadelleError
from citadelle.lab.faults import cleanup, containers
from citadelle.lab.faults.catalogue import etcd
from citadelle.model.cluster import Cluster
from tests.laboratory import ETCD, PG
from tests.unit import chaos_lab
from tests.unit.factory import CLUSTER

ORDER = containers.order(CLUSTER.topology)
FIRST, PEER, THIRD = (etcd_member.peer_url(CLUSTER.topology, node) for node in ETCD)


@pytest.fixture
def engine(monkeypatch: pytest.MonkeyPatch) -> chaos_lab.Engine:
    """Return an engine whose containers all run."""
    return chaos_lab.Engine().install(monkeypatch)


def test_revive_starts_only_what_the_fault_stopped(monkeypatch: pytest.MonkeyPatch) -> None:
    """What an operator stopped on purpose stays stopped."""
    engine = chaos_lab.Engine(pg1="exited", pg2="exited").install(monkeypatch)
    context = chaos_lab.context()
    context.touched = {"pg2"}
    containers.revive(context)

    assert engine.verbs() == [("start", "pg2")]


def test_containers_are_recorded_before_they_are_killed(engine: chaos_lab.Engine) -> None:
    """The engine may kill one container before it fails, so both are recorded first."""
    engine.refused = ("kill",)
    context = chaos_lab.context()
    with pytest.raises(CitadelleError):
        containers.kill(context, *containers.pod("pg1"))

    assert context.touched == {"pg1", "pg1-gw"}


def test_gateways_wake_before_postgresql() -> None:
    """A thawed former primary then at once receives the clients that were routed to it."""
    assert all(ORDER.index(f"{node}-gw") < ORDER.index(node) for node in PG)


@pytest.mark.parametrize("node", ETCD)
def test_no_network_holder_is_touched(node: str) -> None:
    """The holder keeps the pod's network namespace, with its addresses and partition rules."""
    assert node in ORDER
    assert not any(name.endswith("-net") for name in ORDER)


class Quorum:
    """etcd's answers to the requests of a rejoin."""

    calls: list[tuple[str, dict[str, object]]]
    asked: list[tuple[str, ...]]
    learners = 0

    def __init__(self, cluster: Cluster, nodes: Sequence[str]) -> None:
        self.token, self.topology = "", cluster.topology
        self.asked.append(tuple(nodes))

    def login(self, user: str, _password: str) -> None:
        """Record the login."""
        self.calls.append(("login", {"user": user}))

    def call(self, path: str, body: dict[str, object], _nodes=()) -> dict[str, object]:
        """Record the call, and list etcd1 and the lost etcd2 as members."""
        self.calls.append((path, body))
        known = [{"ID": "11", "peerURLs": [FIRST]}, {"ID": "22", "peerURLs": [PEER]}]
        return {"members": known, "member": {"ID": "23"}}

    def counter(self, _node: str, _name: str) -> int:
        """Return the metric that tells whether the member is a learner."""
        return self.learners


@pytest.fixture
def quorum(monkeypatch: pytest.MonkeyPatch) -> type[Quorum]:
    """Replace the etcd client with the fake."""
    monkeypatch.setattr(Quorum, "calls", [], raising=False)
    monkeypatch.setattr(Quorum, "asked", [], raising=False)
    monkeypatch.setattr(etcd_member, "Etcd", Quorum)
    monkeypatch.setattr(etcd, "Etcd", Quorum)
    return Quorum


def lost_member_context(node: str) -> Any:  # noqa: ANN401  # a Field
    """Return a context on which one member lost its data."""
    context = chaos_lab.context()
    context.wiped = {node}
    return context


def test_a_member_with_data_is_not_replaced(engine: chaos_lab.Engine, quorum: type[Quorum]) -> None:
    """Undoing the fault twice, or after a crash, must not wipe the member again."""
    engine.said = {etcd_member.WAL: "0000000000000000-0000000000000000.wal"}
    etcd.rejoin(lost_member_context("etcd2"))

    assert quorum.calls == []


def test_a_learner_with_data_is_taken_in_anew(
    engine: chaos_lab.Engine, quorum: type[Quorum], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A rejoin that stopped before the promotion leaves a member that cannot vote."""
    monkeypatch.setattr(quorum, "learners", 1)
    engine.said = {etcd_member.WAL: "0000000000000000-0000000000000000.wal"}
    etcd.rejoin(lost_member_context("etcd2"))

    assert quorum.calls[-1] == ("/cluster/member/promote", {"ID": "23"})


@pytest.mark.parametrize("node", ETCD)
def test_members_are_asked_of_the_others(
    engine: chaos_lab.Engine, quorum: type[Quorum], node: str
) -> None:
    """A learner would answer « rpc not supported for learner »."""
    etcd.rejoin(lost_member_context(node))

    assert quorum.asked == [tuple(other for other in ETCD if other != node)]


def test_no_password_on_a_command_line(engine: chaos_lab.Engine, quorum: type[Quorum]) -> None:
    """Root's password is only in the body of a request."""
    etcd.rejoin(lost_member_context("etcd2"))
    secret = CLUSTER.settings.etcd_root_password.reveal()

    assert not any(secret in word for argv in engine.commands for word in argv)


def test_mending_goes_on_past_a_failure(
    monkeypatch: pytest.MonkeyPatch, quorum: type[Quorum]
) -> None:
    """One container that is gone does not keep the others down."""
    stopped = {name.replace("-", "_"): "exited" for name in ORDER}
    engine = chaos_lab.Engine(**stopped).install(monkeypatch)
    engine.refused = (CLUSTER.topology.container("etcd1"),)
    engine.said = {etcd_member.WAL: "0.wal", "qdisc": "[]"}
    problems = cleanup.undo_all(CLUSTER)

    assert problems
    assert {name for verb, name in engine.verbs() if verb == "start"} == set(ORDER)
