"""Test the takeover by the remote site after the preferred one is lost, then the failback.

The remote site takes over only when told to. There must never be two primaries, whichever step is
interrupted and whichever node comes back meanwhile.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from citadelle.apply.components import etcd_member, readiness
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.clients import connect, engine, etcd
from citadelle.clients.etcd import Etcd, EtcdError
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.lab.faults import drills, run
from citadelle.lab.faults.containers import kill
from citadelle.lab.faults.fault import FaultContext
from citadelle.lab.faults.outcome import within
from citadelle.lab.faults.probes import SplitBrainDetector, probing
from citadelle.lab.faults.run import wait_for_seconds
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.lab.wan import emulation
from citadelle.lab.wan.link import Link
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.observe.operations import dr_state
from citadelle.recovery.dr import abandoned, assessment, failback, fence, promote, quorum
from tests.laboratory import ETCD, PG
from tests.operator import invoke
from tests.probes.operations import in_progress

# This covers an etcd election, a lease and a promotion, after which a second primary would show.
SETTLED_SECONDS = 90
AROUND_SECONDS = 5.0
REHEARSALS = 5
REMOTE, WITNESS = "pg3", "etcd3"

pytestmark = pytest.mark.disruptive


class KilledError(Exception):
    """Stands in for a kill of the command at this point."""


class Interrupted(Steps):
    """Steps that simulate a kill of the command after the step whose title has ``word``."""

    def __init__(self, word: str) -> None:
        super().__init__()
        self.word = word

    @contextmanager
    def step(self, title: str) -> Iterator[Callable[[str], None]]:
        """Run the step, then raise KilledError if it is the chosen one."""
        with super().step(title) as tell:
            yield tell
        if self.word in title:
            raise KilledError(title)


def agree(sentence: str) -> str:
    """Answer a confirmation prompt with the expected sentence."""
    return sentence


def never(sentence: str) -> str:
    """Fail the test, because no confirmation should have been requested."""
    raise AssertionError(sentence)


def take_over(arena: Cluster, steps: Steps | None = None) -> promote.Promotion:
    """Promote the remote as an operator does."""
    return promote.run(arena, steps or Steps(), REMOTE, agree)


def lose(arena: Cluster) -> None:
    """Kill every machine of the preferred site."""
    kill(FaultContext(arena), *drills.site(arena.topology, remote=False))


def come_back(arena: Cluster, *nodes: str) -> None:
    """Start nodes of the preferred site, as someone unaware of the takeover would.

    Patroni exits while etcd does not answer. The PostgreSQL containers therefore get their restart
    policy back, as on a site whose engine the takeover could not reach.
    """
    fence.restore_policies(arena.topology, {}, *(node for node in nodes if node in PG))
    names = [name for node in nodes for name in arena.topology.services(node)]
    engine.cli.docker("start", *(arena.topology.container(name) for name in names))


@contextmanager
def etcd_writes(arena: Cluster) -> Iterator[None]:
    """Write one key to etcd repeatedly during the block."""
    client, key, done = etcd.as_root(arena), etcd.key_of("/essai"), threading.Event()

    def write() -> None:
        while not done.wait(0.01):
            client.call("/kv/put", key)

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
    writer.result()
    client.call("/kv/deleterange", key)


@pytest.fixture
def watched(arena: Cluster) -> Iterator[SplitBrainDetector]:
    """A split-brain detector that runs during the test. The teardown fails back if needed."""
    with probing(arena) as judge:
        yield judge
        if dr_state.load(arena.home) is not None:
            failback.run(arena, Steps(), agree)
    readiness.wait_settled(arena)


@pytest.fixture
def witness_refuses(monkeypatch):
    """Make the witness refuse new members once it has a peer, as if that peer were inactive."""
    call = Etcd.call

    def refusing(self, path, body, nodes=()):
        asked = (nodes or self.nodes)[0]
        if path.endswith("/add") and asked == WITNESS and len(etcd_member.members(self)) > 1:
            raise EtcdError("etcdserver: unhealthy cluster")
        return call(self, path, body, nodes)

    monkeypatch.setattr(Etcd, "call", refusing)


class TestHealthy:
    """Test the takeover commands on a healthy cluster."""

    def test_refused_while_alive(self, arena: Cluster) -> None:
        """With a live primary and an etcd quorum, the command neither prompts nor acts."""
        before = Patroni(arena).leader()

        with pytest.raises(CitadelleError, match=r"(?s)refusée.*pg\d répond.*majorité"):
            promote.run(arena, Steps(), REMOTE, never)

        assert Patroni(arena).leader() == before
        assert dr_state.load(arena.home) is None
        assert status.observe(arena).problems() == []

    @pytest.mark.parametrize("node", ["pg1", "etcd3", "pg9"])
    def test_wrong_node(self, arena: Cluster, node: str) -> None:
        """The three nodes are on the preferred site, not PostgreSQL, and unknown."""
        with pytest.raises(CitadelleError, match=node):
            promote.run(arena, Steps(), node, never)

    def test_nothing_to_hand_back(self, arena: Cluster) -> None:
        """A failback without a takeover would wipe the members of a working quorum."""
        with pytest.raises(CitadelleError, match="rien à réintégrer"):
            failback.run(arena, Steps(), never)

    def test_rehearsal_changes_nothing(self, arena: Cluster) -> None:
        """The rehearsal reads a copy of etcd's data, so the member stays in its quorum."""
        past = quorum.rehearse(arena, WITNESS)

        assert quorum.problems(past, WITNESS) == []
        assert past.leader in PG
        assert not quorum.is_sole_member(arena, WITNESS)

    def test_rehearsal_copies_a_member_that_is_writing(self, arena: Cluster) -> None:
        """A copy whose database is ahead of its WAL would not start."""
        with etcd_writes(arena):
            copies = [quorum.rehearse(arena, WITNESS) for _ in range(REHEARSALS)]

        assert [quorum.problems(past, WITNESS) for past in copies] == [[]] * REHEARSALS


@pytest.mark.slow
@pytest.mark.usefixtures("witness_refuses")
def test_loss_is_within_what_was_foreseen(arena: Cluster, watched: SplitBrainDetector) -> None:
    """The writes made after the link is cut are lost, within the announced time window."""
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
    """The preferred site has a primary again, so the takeover stops and is abandoned."""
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


def take_over_despite_interruptions(arena: Cluster) -> None:
    """Check that running the command again resumes it, and changes nothing once it has finished."""
    for word in ("arrêté", "Quorum", "promu", "Écriture"):
        with pytest.raises(KilledError):
            take_over(arena, Interrupted(word))

    assert in_progress(arena) == {"takeover": f"invoke dr.promote --node {REMOTE}"}
    assert take_over(arena).changed
    assert in_progress(arena) == {"takeover": "invoke dr.failback"}
    assert not take_over(arena).changed
    assert Patroni(arena).leader() == REMOTE


def rows_of_the_kept_copy(arena: Cluster, node: str) -> str:
    """Open the copy with the commands of the manual, and return its rows."""
    page = (ROOT / "docs/pra.md").read_text(encoding="utf-8")
    choose, start, _, stop = re.findall(r"^pg1\$ (.+)$", page, re.MULTILINE)
    s = arena.settings
    query = f"psql -XAt -h /tmp -p {s.pg_port} -U {s.postgres_user} -d {s.app_database}"
    read = f"{query} -c 'TABLE public.last_commits'"
    script = f"{choose}; {start} > /dev/null; {read}; {stop} > /dev/null"
    return engine.execute(arena.topology.container(node), "sh", "-ec", script, seconds=120)


@pytest.mark.slow
def test_lost_site_returns_after_an_interrupted_promotion(
    arena: Cluster, watched: SplitBrainDetector
) -> None:
    """Its nodes stay in quarantine, and the failback keeps the commit that only they have."""
    primary = Patroni(arena).require_leader()
    # An earlier failback may have left a copy on a node that was the primary then.
    for node in set(abandoned.copies(arena)) - {primary}:
        abandoned.forget(arena, node)
    with connect.connection(arena, "rw") as rw:
        rw.execute("CREATE TABLE last_commits AS SELECT 1 AS n")
        connect.round_trip(arena)
        run.await_health(run.instruments(arena), SETTLED_SECONDS, "")
        emulation.cut(arena)
        rw.execute("INSERT INTO last_commits VALUES (2)")
    lose(arena)
    emulation.off(arena)
    take_over_despite_interruptions(arena)
    come_back(arena, *assessment.lost_site(arena.topology))

    def missing() -> str | None:
        states = containers.health(arena)
        members = [states[node] for node in assessment.lost_site(arena.topology, ETCD)]
        nodes = map(arena.topology.container, assessment.lost_site(arena.topology, PG))
        refused = all("est en quarantaine" in engine.logs(name) for name in nodes)
        return None if refused and set(members) == {"exited"} else str(states)

    wait_until(missing, "Ancien centre à sa place", 2 * SETTLED_SECONDS)
    assert Patroni(arena).leader() == REMOTE
    assert "dr.failback" in " ".join(map(str, status.observe(arena).problems()))
    failback.run(arena, Steps(), agree)

    assert abandoned.copies(arena) == [primary]
    assert rows_of_the_kept_copy(arena, primary).split() == ["1", "2"]
    with connect.connection(arena, "rw") as rw:
        assert rw.execute("TABLE last_commits").fetchall() == [(1,)]
        rw.execute("DROP TABLE last_commits")
    assert invoke(arena.home, "disks.forget", "--yes").returncode == 0
    assert abandoned.copies(arena) == []
    assert watched.violations == []


@pytest.mark.slow
def test_drill_loses_no_commit_of_a_lagging_replica(arena: Cluster) -> None:
    """Over this link, a killed site would take its last commits with it."""
    invoke(arena.home, "disks.forget", "--yes")
    emulation.slow(arena, Link(latency_ms=50))
    try:
        outcome = run.once(drills.SITE_DRILL, FaultContext(arena), run.instruments(arena))
    finally:
        emulation.off(arena)

    assert outcome.failures() == []
    assert abandoned.copies(arena) == []
