"""Test that `invoke roll` restarts a dedicated cluster under load, and when it must stop."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

from citadelle.apply.components import etcd_member, lifecycle, readiness
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, pgbouncer
from citadelle.clients.patroni import Member, Patroni
from citadelle.deploy import compose, containers
from citadelle.model.cluster import Cluster
from citadelle.model.finding import joined
from citadelle.model.topology import Topology
from citadelle.observe import status
from tests.laboratory import CONTAINERS, ETCD, HOLDERS, PGBOUNCER
from tests.operator import change_env
from tests.resilience._clients import Seen, command, served_during

# This allows for ten nodes at about 20 s each, including the poolers' drains.
ROLL_SECONDS = 900
# The drain time of a pooler, in seconds, for the tests that run no client.
DRAIN = "2"
HEALTH_SECONDS = 120
# Containers that a roll restarts: all but those that hold a network.
RESTARTED = tuple(c.name for c in CONTAINERS if c.name not in HOLDERS)

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@dataclass(frozen=True)
class Run:
    """One roll under load: the clients' results, and the start times before and after it."""

    seen: Seen
    before: dict[str, str]
    after: dict[str, str]


def starts(topology: Topology) -> dict[str, str]:
    """Return when each container was started."""
    found = engine.api.inspect("container", *(topology.container(name) for name in RESTARTED))
    return {
        name: container["State"]["StartedAt"]
        for name, container in zip(RESTARTED, found, strict=True)
    }


def roll(arena: Cluster, *options: str) -> subprocess.CompletedProcess[str]:
    """Run `invoke roll`."""
    return command(arena, ROLL_SECONDS, "roll", *options)


@pytest.fixture(scope="module")
def run(arena: Cluster) -> Run:
    """Roll everything while clients write and read through the poolers."""
    readiness.wait_settled(arena)
    before = starts(arena.topology)
    return Run(served_during(arena, ROLL_SECONDS, "roll"), before, starts(arena.topology))


@pytest.fixture
def settled(arena: Cluster) -> Iterator[Cluster]:
    """The cluster, which must be settled before and after the test."""
    readiness.wait_settled(arena)
    yield arena
    readiness.wait_settled(arena)


def test_it_succeeds(run: Run) -> None:
    assert run.seen.done.returncode == 0, run.seen.done.stdout + run.seen.done.stderr


@pytest.mark.parametrize("name", RESTARTED)
def test_everything_was_restarted(run: Run, name: str) -> None:
    assert run.after[name] != run.before[name]


def test_writers_see_no_error(run: Run) -> None:
    assert run.seen.writers.errors == ()


def test_readers_see_no_error(run: Run) -> None:
    assert run.seen.readers.errors == ()
    assert run.seen.readers.reads > 0


def test_nothing_is_lost(run: Run) -> None:
    """Every acknowledged write is there, and nothing else."""
    assert (run.seen.writers.verdict.lost, run.seen.writers.verdict.phantom) == (0, 0)


def test_nobody_stays_paused(run: Run, arena: Cluster) -> None:
    with pgbouncer.consoles(arena) as consoles:
        found = [d for n, c in consoles.items() for d in pgbouncer.databases(arena.topology, n, c)]
    assert [d for d in found if d.paused] == []


def test_unhealthy_cluster_is_not_touched(settled: Cluster) -> None:
    """With one etcd member down, another restart could lose the quorum."""
    stopped = settled.topology.container(ETCD[-1])
    before = starts(settled.topology)
    engine.cli.docker("stop", stopped)
    try:
        done = roll(settled)
        after = starts(settled.topology)
    finally:
        engine.cli.docker("start", stopped)
    wait_until(lambda: health(settled), "Cluster sain", HEALTH_SECONDS)
    assert (done.returncode, after) == (2, before)
    assert ETCD[-1] in done.stderr


def test_changed_file_is_taken(settled: Cluster) -> None:
    """A pending change is applied to the named node only."""
    pooler = PGBOUNCER[0]
    was = settled.settings.pgbouncer_max_clients
    before = starts(settled.topology)
    change_env(settled.home, PGBOUNCER_MAX_CLIENTS=str(was - 1))
    try:
        done = roll(settled, "--node", pooler, "--drain", DRAIN)
        after, seen = starts(settled.topology), max_clients(settled, pooler)
    finally:
        change_env(settled.home, PGBOUNCER_MAX_CLIENTS=str(was))
        back = roll(settled, "--node", pooler, "--drain", DRAIN)
    assert (done.returncode, back.returncode) == (0, 0), done.stderr + back.stderr
    assert seen == str(was - 1)
    touched = [name for name in RESTARTED if after[name] != before[name]]
    assert touched == [pooler, f"{pooler}-metrics"]


def test_node_option_restarts_only_the_containers_of_that_node(settled: Cluster) -> None:
    node = next(m.name for m in members(settled) if m.role != "leader")
    before = starts(settled.topology)
    done = roll(settled, "--node", node)
    after = starts(settled.topology)
    assert done.returncode == 0, done.stdout + done.stderr
    touched = {name for name in RESTARTED if after[name] != before[name]}
    assert touched == set(settled.topology.services(node)) & set(RESTARTED)


@pytest.fixture(params=["etcd", pytest.param("pg", marks=pytest.mark.variant)])
def outdated(request: pytest.FixtureRequest, settled: Cluster) -> Iterator[str]:
    """The etcd leader or a replica, whose network container has an outdated definition."""
    replica = next(m.name for m in members(settled) if m.role == "replica")
    node = ETCD[0] if request.param == "etcd" else replica
    services, path = settled.topology.services(node), settled.home.build / "compose.yaml"
    definition = containers.inspected(settled)[f"{node}-net"].labels["definition"]
    try:
        lifecycle.stop_in_order(settled, services, lifecycle.STOP_SECONDS)
        path.write_text(path.read_text().replace(definition, "former"))
        lifecycle.start_only(settled, services)
        compose.write(settled)
        readiness.wait_healthy(settled)
        if node in ETCD:
            etcd_member.transfer_leadership(settled, node)
        yield node
    finally:
        compose.write(settled)
        lifecycle.start_only(settled, services)


def test_replaced_server_stops_before_its_network(settled: Cluster, outdated: str) -> None:
    """An etcd leader that loses its network first cannot hand over, and the primary may demote.

    New images cause the same replacement.
    """
    holder, old = f"{outdated}-net", containers.inspected(settled)

    def ended(name: str) -> tuple[float, str]:
        code = engine.cli.docker("wait", old[name].id, seconds=ROLL_SECONDS).strip()
        return time.monotonic(), code

    with ThreadPoolExecutor() as pool:
        exits = pool.map(ended, (outdated, holder))
        done = roll(settled, "--pending")
        # Stop any container that was not replaced, or `docker wait` would block.
        left = engine.containers.find(*(old[name].id for name in (outdated, holder)))
        engine.containers.stop(*(one.name for one in left))
    (stopped, code), (cut, _) = exits

    assert (done.returncode, left) == (0, []), done.stdout + done.stderr
    assert stopped < cut
    assert code == "0"


def members(arena: Cluster) -> list[Member]:
    """Return PostgreSQL's nodes as Patroni sees them."""
    return Patroni(arena).members()


def health(arena: Cluster) -> str | None:
    """Return what keeps the cluster from being healthy, if anything."""
    return joined(status.observe(arena).problems()) or None


def max_clients(arena: Cluster, pooler: str) -> str:
    """Return a running pooler's max_client_conn."""
    with pgbouncer.closing_console(arena, pooler) as console:
        rows = console.execute("SHOW CONFIG").fetchall()
    return next(str(row["value"]) for row in rows if row["key"] == "max_client_conn")
