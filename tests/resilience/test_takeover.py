"""Test the takeover by the remote site after the preferred one is lost, then the failback.

The remote site takes over only when told to. There must never be two primaries, whichever step is
interrupted and whichever node comes back meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from citadelle.apply import readiness
from citadelle.apply.nodes import etcd_member
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, wait_until
from citadelle.clients import engine
from citadelle.clients.etcd import Etcd, EtcdError
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.lab.faults import drills
from citadelle.lab.faults.containers import kill
from citadelle.lab.faults.fault import FaultContext
from citadelle.lab.faults.outcome import within
from citadelle.lab.faults.probes import SplitBrainDetector, probing
from citadelle.lab.faults.run import wait_for_seconds
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.lab.wan import emulation
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.observe.operations import dr_state
from citadelle.recovery.dr import assessment, failback, fence, promote, quorum
from tests.laboratory import ETCD, PG
from tests.probes.operations import in_progress

# An election of etcd, a lease, a promotion: had a second primary to come, it would be there.
SETTLED_SECONDS = 90
AROUND_SECONDS = 5.0
REMOTE, WITNESS = "pg3", "etcd3"

pytestmark = pytest.mark.disruptive


class KilledError(Exception):
    """Stands in for a kill of the command at this point."""


class Interrupted(Steps):
    """Steps that end with the command's death once one of them is done."""

    def __init__(self, word: str) -> None:
        super().__init__()
        self.word = word

    @contextmanager
    def step(self, title: str) -> Iterator[Callable[[str], None]]:
        """Let the step be done and shown, not what follows it."""
        with super().step(title) as tell:
            yield tell
        if self.word in title:
            raise KilledError(title)


def agree(sentence: str) -> str:
    """Type what is asked for."""
    return sentence


def never(sentence: str) -> str:
    """Fail: nothing should have been asked."""
    raise AssertionError(sentence)


def take_over(arena: Cluster, steps: Steps | None = None) -> promote.Promotion:
    """Promote the remote as an operator does."""
    return promote.run(arena, steps or Steps(), REMOTE, agree)


def lose(arena: Cluster) -> None:
    """Kill every machine of the preferred site."""
    kill(FaultContext(arena), *drills.site(arena.topology, remote=False))


def come_back(arena: Cluster, *nodes: str) -> None:
    """Start machines of the preferred site as whoever knows nothing of a takeover does.

    Patroni ends when etcd does not answer yet: PostgreSQL's containers start again by themselves
    as in a site whose own engine the takeover could not reach.
    """
    fence.restore_policies(arena.topology, {}, *(node for node in nodes if node in PG))
    names = [name for node in nodes for name in arena.topology.services(node)]
    engine.cli.docker("start", *(arena.topology.container(name) for name in names))


@pytest.fixture
def watched(arena: Cluster) -> Iterator[SplitBrainDetector]:
    """Watch every PostgreSQL during a test; at the end the cluster is whole again."""
    with probing(arena) as judge:
        yield judge
        if dr_state.load(arena.home) is not None:
            failback.run(arena, Steps(), agree)
    readiness.wait_settled(arena)


@pytest.fixture
def witness_refuses(monkeypatch):
    """Once it has a peer, the witness admits no member, as when it takes that peer for inactive."""
    call = Etcd.call

    def refusing(self, path, body, nodes=()):
        asked = (nodes or self.nodes)[0]
        if path.endswith("/add") and asked == WITNESS and len(etcd_member.members(self)) > 1:
            raise EtcdError("etcdserver: unhealthy cluster")
        return call(self, path, body, nodes)

    monkeypatch.setattr(Etcd, "call", refusing)


class TestHealthy:
    """What a cluster that lacks nothing answers."""

    def test_refused_while_alive(self, arena: Cluster) -> None:
        """A primary answers and etcd has its majority; nothing is asked, nothing changes."""
        before = Patroni(arena).leader()

        with pytest.raises(CitadelleError, match=r"(?s)refusée.*pg\d répond.*majorité"):
            promote.run(arena, Steps(), REMOTE, never)

        assert Patroni(arena).leader() == before
        assert dr_state.load(arena.home) is None
        assert status.observe(arena).problems() == []

    @pytest.mark.parametrize("node", ["pg1", "etcd3", "pg9"])
    def test_wrong_node(self, arena: Cluster, node: str) -> None:
        """Of the lost site, no PostgreSQL, unknown."""
        with pytest.raises(CitadelleError, match=node):
            promote.run(arena, Steps(), node, never)

    def test_nothing_to_hand_back(self, arena: Cluster) -> None:
        """A failback without a takeover would wipe a living quorum."""
        with pytest.raises(CitadelleError, match="rien à réintégrer"):
            failback.run(arena, Steps(), never)

    def test_rehearsal_changes_nothing(self, arena: Cluster) -> None:
        """It knows the primary and the users from a copy; the member stays in its quorum."""
        past = quorum.rehearse(arena, WITNESS)

        assert quorum.problems(past, WITNESS) == []
        assert past.leader in PG
        assert not quorum.is_sole_member(arena, WITNESS)


@pytest.mark.slow
def test_interrupted_after_each_step(arena: Cluster, watched: SplitBrainDetector) -> None:
    """The same command goes on; once all is done it changes nothing."""
    lose(arena)
    for word in ("arrêté", "Quorum", "promu", "Écriture"):
        with pytest.raises(KilledError):
            take_over(arena, Interrupted(word))

    assert in_progress(arena) == {"takeover": f"invoke dr.promote --node {REMOTE}"}
    assert take_over(arena).changed
    assert in_progress(arena) == {"takeover": "invoke dr.failback"}
    assert not take_over(arena).changed
    assert Patroni(arena).leader() == REMOTE
    assert watched.violations == []


@pytest.mark.slow
@pytest.mark.usefixtures("witness_refuses")
def test_loss_is_within_what_was_foreseen(arena: Cluster, watched: SplitBrainDetector) -> None:
    """The link is cut, the preferred site writes on, and is given up: that is lost, and told."""
    with running(arena, LoadPlan(threads=4)) as load:
        wait_for_seconds(AROUND_SECONDS, "Charge")
        emulation.cut(arena)
        wait_for_seconds(AROUND_SECONDS, "Écritures que le site distant ne reçoit pas")
        known = promote.run(arena, Steps(), REMOTE, agree, although_alive=True).takeover
        emulation.off(arena)
        failback.run(arena, Steps(), agree)
    seen = load.result.verdict
    lost_at = (seen.lost_first_at or 0.0, seen.lost_last_at or 0.0)
    print(f"{seen.lost} écritures perdues, de {lost_at}, sur {load.result.writes} ; {known}")

    assert (seen.problem, seen.phantom) == ("", 0)
    assert seen.lost > 0, "rien n'a été perdu : le test ne prouve rien"
    assert known.since is not None
    assert known.until is not None
    assert within(lost_at, (known.since, known.until)), (lost_at, known)
    assert watched.violations == []


@pytest.mark.slow
def test_lost_site_returns_before_the_quorum(arena: Cluster, watched: SplitBrainDetector) -> None:
    """It is the primary's site again: the takeover stops there, and is given up."""
    lose(arena)
    with pytest.raises(CitadelleError, match="Phrase de confirmation"):
        promote.run(arena, Steps(), REMOTE, lambda _sentence: "oui")
    assert dr_state.load(arena.home) is None
    with pytest.raises(KilledError):
        take_over(arena, Interrupted("arrêté"))
    come_back(arena, *assessment.lost_site(arena.topology))

    def missing() -> str | None:
        if Patroni(arena).leader():
            return None
        states = containers.health(arena)
        return str({name: state for name, state in states.items() if state != "healthy"})

    wait_until(missing, "Primaire", SETTLED_SECONDS)
    with pytest.raises(CitadelleError, match="est revenu"):
        take_over(arena)
    failback.run(arena, Steps(), agree)

    assert Patroni(arena).leader() != REMOTE
    assert watched.violations == []


@pytest.mark.slow
def test_lost_site_returns_after_the_promotion(arena: Cluster, watched: SplitBrainDetector) -> None:
    """Everything of it is started at once: its etcd is turned away, its nodes follow."""
    lose(arena)
    take_over(arena)
    come_back(arena, *assessment.lost_site(arena.topology))

    def missing() -> str | None:
        states = containers.health(arena)
        turned_away = all(
            states[node] == "exited" for node in assessment.lost_site(arena.topology, ETCD)
        )
        members = Patroni(arena).members()
        streaming = sum(member.state == "streaming" for member in members)
        return None if turned_away and streaming == len(PG) - 1 else f"{states}, {members}"

    wait_until(missing, "Ancien centre à sa place", 2 * SETTLED_SECONDS)
    assert Patroni(arena).leader() == REMOTE
    assert watched.violations == []
