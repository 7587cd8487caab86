"""How each kind of machine is restarted: who is held meanwhile, in which order, what undoes it."""

from __future__ import annotations

import dataclasses

import pytest

from citadelle.apply import node_restart
from citadelle.apply.node_restart import Roll, restart
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine, pgbouncer, postgres
from citadelle.clients.haproxy import Routes
from tests.laboratory import HAPROXY, PGBOUNCER
from tests.unit import fake_poolers
from tests.unit.factory import CLUSTER

LEADER, NODE = "pg1", "pg2"
PATIENCE_SECONDS = 0.05

# What brings a node's pod back, its door included.
WHOLE = f"apply {' '.join(CLUSTER.topology.services(NODE))}"


class Lab:
    """Engine, load balancers and poolers, in one list of events."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.scene = fake_poolers.install(monkeypatch)
        self.events = self.scene.events
        self.roll = Roll(CLUSTER, Steps(), drain_seconds=PATIENCE_SECONDS)
        # Load balancers that keep counting this node among the readers.
        self.reader = ""
        self.interrupted = False
        # The other replica, if it serves.
        self.other = "pg3"
        monkeypatch.setattr(engine, "docker", self.docker)
        monkeypatch.setattr(postgres, "run_sql", self.sql)
        monkeypatch.setattr(node_restart, "renew", self.renew)
        monkeypatch.setattr(node_restart, "apply", self.apply)
        monkeypatch.setattr(node_restart, "Routing", lambda *_: self)
        monkeypatch.setattr(node_restart, "Patroni", lambda *_: self)
        monkeypatch.setattr("citadelle.apply.pause.Pause.left", lambda _: PATIENCE_SECONDS)
        monkeypatch.setattr(node_restart, "IDLE_STAGE_SECONDS", PATIENCE_SECONDS)
        monkeypatch.setattr(node_restart, "READER_SECONDS", PATIENCE_SECONDS)

    def leader(self) -> str:
        """Return the primary."""
        return LEADER

    def routes(self) -> Routes:
        """Return what both load balancers do."""
        readers = {self.other, self.reader} - {""}
        one = {"rw": frozenset({LEADER}), "ro": frozenset(readers)}
        return dict.fromkeys(HAPROXY, one)

    def docker(self, *argv: str, **_: object) -> str:
        """Note an order to the engine."""
        self.events.append(" ".join(argv).replace(CLUSTER.topology.container(""), ""))
        return ""

    def sql(self, _topology: object, node: str, order: str, **_: object) -> str:
        """Note an order to PostgreSQL."""
        self.events.append(f"{order} {node}")
        return ""

    def renew(self, _cluster: object, names: tuple[str, ...]) -> None:
        """Note a restart; the first may be cut short."""
        self.events.append(f"renew {' '.join(names)}")
        if self.interrupted:
            self.interrupted = False
            raise KeyboardInterrupt

    def apply(self, _cluster: object, names: tuple[str, ...]) -> None:
        """Note that containers are brought up."""
        self.events.append(f"apply {' '.join(names)}")

    def short(self) -> list[str]:
        """Return the events, those of all poolers together as one."""
        return list(
            dict.fromkeys(event.rpartition(" pgbouncer")[0] or event for event in self.events)
        )


@pytest.fixture
def lab(monkeypatch: pytest.MonkeyPatch) -> Lab:
    """A fake cluster."""
    return Lab(monkeypatch)


def test_etcd_holds_nobody(lab: Lab) -> None:
    """Quorum stays with the two others."""
    restart(lab.roll, "etcd2")

    assert lab.events == ["renew etcd2-net etcd2"]


def test_replica_leaves_readers_first(lab: Lab) -> None:
    """Readers alone wait, until no load balancer sends them there; its door opens last."""
    restart(lab.roll, NODE)

    assert lab.short() == [
        f"CHECKPOINT; {NODE}",
        "arm",
        "PAUSE app_ro",
        f"stop {NODE}-gw",
        "RESUME app_ro",
        "disarm",
        f"renew {NODE}-net {NODE} {NODE}-log {NODE}-agent {NODE}-metrics",
        f"renew {NODE}-net {NODE}-gw",
    ]


def test_replica_that_readers_do_not_leave_serves_again(lab: Lab) -> None:
    """Nothing else was touched, nobody is paused."""
    lab.reader = NODE
    with pytest.raises(CitadelleError, match=f"encore des lectures vers {NODE}"):
        restart(lab.roll, NODE)

    assert lab.scene.paused == set()
    assert lab.events[-1] == f"start {NODE}-gw"
    assert not any(event.startswith("renew") for event in lab.events)


def test_interrupted_restart_leaves_no_door_closed(lab: Lab) -> None:
    """Should this node lead next, the load balancers must reach it."""
    lab.interrupted = True
    with pytest.raises(KeyboardInterrupt):
        restart(lab.roll, NODE)

    assert lab.events[-1] == WHOLE


def test_two_nodes_can_be_renewed(lab: Lab) -> None:
    """Nobody else can serve readers: they are cut, and the operator is told."""
    places = CLUSTER.topology.places
    two = tuple(node for node in places.nodes if node.name != lab.other)
    topology = dataclasses.replace(CLUSTER.topology, places=dataclasses.replace(places, nodes=two))
    lab.roll.cluster, lab.other = dataclasses.replace(CLUSTER, topology=topology), ""
    restart(lab.roll, NODE)

    assert lab.events[-1] == f"renew {NODE}-net {NODE}-gw"
    assert [note for note in lab.roll.notes if "HAPROXY_RO_PRIMARY=secours" in note]


def test_only_replica_keeps_its_readers(lab: Lab) -> None:
    """The other one is late, and gets none: readers would have nobody."""
    lab.reader, lab.other = NODE, ""
    with pytest.raises(CitadelleError, match=f"pas d'autre réplica assez à jour que {NODE}"):
        restart(lab.roll, NODE)

    assert lab.events == [f"CHECKPOINT; {NODE}"]


def test_primary_is_never_restarted(lab: Lab) -> None:
    """It hands over first: see citadelle/apply/roll.py."""
    with pytest.raises(CitadelleError, match="est le primaire"):
        restart(lab.roll, LEADER)

    assert lab.events == []


def test_load_balancer_holds_everybody(lab: Lab) -> None:
    """Every pooler has connections through it."""
    restart(lab.roll, "haproxy1")

    expected = ["arm", "PAUSE app", "PAUSE app_ro", "renew haproxy1", "RESUME app", "RESUME app_ro"]
    assert lab.short() == [*expected, "disarm"]


def test_load_balancer_is_not_restarted_during_a_failover(lab: Lab) -> None:
    """The load balancers do not agree with Patroni: not the moment."""
    lab.reader = LEADER
    with pytest.raises(CitadelleError, match="pas le moment"):
        restart(lab.roll, "haproxy1")

    assert lab.events == []


def test_slow_load_balancer_does_not_hold_for_ever(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients go on through the other one; the operator reads that they may have seen errors."""

    def renew(*_: object) -> None:
        lab.reader = LEADER

    monkeypatch.setattr(node_restart, "renew", renew)
    restart(lab.roll, "haproxy1")

    assert lab.scene.paused == set()
    assert any("ont pu voir des erreurs" in note for note in lab.roll.notes)


def test_pooler_whose_clients_left_is_restarted(lab: Lab) -> None:
    """The port closes to new clients first; nothing to tell."""
    restart(lab.roll, "pgbouncer1")

    assert lab.short() == ["SHUTDOWN WAIT_FOR_CLIENTS", "renew pgbouncer1-net pgbouncer1"]
    assert lab.roll.notes == []


def test_idle_clients_are_closed_after_the_drain(lab: Lab) -> None:
    """Who tests an idle connection opens another one, without an error."""
    lab.scene.clients = [3, 3, 0]
    lab.roll.drain_seconds = 0
    restart(lab.roll, "pgbouncer1")

    # A session's connection is never idle to PgBouncer.
    idle = f"SET client_idle_timeout = '{node_restart.IDLE_SECONDS[0]}'"
    assert lab.short()[1:-1] == ["KILL app_session", idle]
    assert ["3 clients n'étaient pas partis" in note for note in lab.roll.notes] == [True]


def test_interrupted_drain_leaves_no_closed_port(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ctrl-C while clients leave: only a restart opens the port again."""

    def interrupted(*_: object) -> int:
        raise KeyboardInterrupt

    monkeypatch.setattr(pgbouncer, "clients", interrupted)
    with pytest.raises(KeyboardInterrupt):
        restart(lab.roll, "pgbouncer1")

    assert lab.short() == ["SHUTDOWN WAIT_FOR_CLIENTS", "renew pgbouncer1-net pgbouncer1"]


def test_clients_without_a_break_are_cut_between_transactions(lab: Lab) -> None:
    """PAUSE lets the transactions end; the operator reads how many connections were cut."""
    lab.scene.clients = [3] * 100
    restart(lab.roll, "pgbouncer1")

    assert lab.short()[-3:] == ["PAUSE app", "PAUSE app_ro", "renew pgbouncer1-net pgbouncer1"]
    assert "3 clients sans répit" in lab.roll.notes[-1]


@pytest.mark.parametrize("pooler", PGBOUNCER)
def test_pooler_s_network_comes_with_it(lab: Lab, pooler: str) -> None:
    """A changed packet filter is replaced too; an unchanged one stays (see recreate.py)."""
    restart(lab.roll, pooler)

    assert lab.events[-1] == f"renew {pooler}-net {pooler} {pooler}-metrics"
