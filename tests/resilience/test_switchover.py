"""Test `invoke switchover` on a dedicated cluster: under load, refused, killed at each step."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import psycopg
import pytest

from citadelle.apply.components import readiness
from citadelle.apply.switchover import resume_timer
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.clients import connect, engine, pgbouncer
from citadelle.clients.patroni import Patroni
from citadelle.clients.pgbouncer import NOT_PAUSED
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import Result
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from tests.laboratory import PGBOUNCER
from tests.operator import argv, environment, invoke, started
from tests.resilience._clients import served

# The first words of each step, and whether clients are paused when the step begins.
STEPS = (
    ("Vérifications", False),
    ("Consoles et minuteur", False),
    ("Fin des transactions longues", False),
    ("Bascule par Patroni", True),
    ("HAProxy : écritures", True),
    ("HAProxy : lectures", True),
    ("Leader etcd", False),
)
# The default run kills the command once before the pause and once during it.
PLAYED = ("Consoles et minuteur", "Bascule par Patroni")
# Reading every console takes milliseconds, and a busy machine may add a second.
MARGIN_SECONDS = 1.0
# The load runs this long before and after, so that the longest gap is the switchover's.
AROUND_SECONDS = 3.0
WRITES_MEANWHILE = 10

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@dataclass(frozen=True)
class Primary:
    """The primary's name and timeline."""

    leader: str
    timeline: int


@dataclass(frozen=True)
class Run:
    """One switchover under load: the command, the load, the cluster before and after."""

    done: subprocess.CompletedProcess[str]
    result: Result
    before: Primary
    after: Primary


def current_primary(arena: Cluster) -> Primary:
    """Return the primary as Patroni sees it."""
    members = Patroni(arena).members()
    [leader] = [m for m in members if m.role == "leader"]
    assert leader.timeline is not None
    return Primary(leader.name, leader.timeline)


def settle(arena: Cluster) -> None:
    """Wait until another switchover is possible and the last one's resume timers are gone."""
    readiness.wait_settled(arena)
    wait_until(lambda: timers(arena), "Minuteries", 2 * resume_timer.LIMIT_SECONDS)


def timers(arena: Cluster) -> str | None:
    """Return which pooler still has a timer's token, if any."""
    for pooler in PGBOUNCER:
        container = arena.topology.container(pooler)
        found = engine.execute(container, "ls", resume_timer.SOCKET_DIRECTORY)
        if resume_timer.PAUSE_TOKEN.rpartition("/")[2] in found:
            return pooler
    return None


def paused_databases(arena: Cluster) -> list[str]:
    """Return the databases that are paused, as ``pooler/database``."""
    with pgbouncer.consoles(arena) as consoles:
        found = [d for n, c in consoles.items() for d in pgbouncer.databases(arena.topology, n, c)]
    return [f"{d.pooler}/{d.name}" for d in found if d.paused]


def steady(seconds: float = AROUND_SECONDS) -> None:
    """Let the load run for a while."""
    end = time.monotonic() + seconds
    wait_until(lambda: None if time.monotonic() > end else "charge", "Charge", 2 * seconds)


@pytest.fixture(scope="module")
def run(arena: Cluster) -> Run:
    """Switch over while four clients write through the poolers."""
    settle(arena)
    before = current_primary(arena)
    with running(arena, LoadPlan(threads=4, path="pooled", mode="rw")) as load:
        steady()
        done = invoke(arena.home, "switchover")
        steady()
    return Run(done, load.result, before, current_primary(arena))


@pytest.fixture
def settled(arena: Cluster) -> Iterator[Primary]:
    """The primary of the cluster, which must be settled before and after the test."""
    settle(arena)
    yield current_primary(arena)
    settle(arena)


def test_it_succeeds(run: Run) -> None:
    assert run.done.returncode == 0, run.done.stdout + run.done.stderr


def test_another_node_is_the_primary(run: Run) -> None:
    """The timeline advances by one, which shows a promotion rather than a restart."""
    assert run.after.leader != run.before.leader
    assert run.after.timeline == run.before.timeline + 1


def test_no_client_sees_an_error(run: Run) -> None:
    assert run.result.errors == ()


def test_nothing_is_lost(run: Run) -> None:
    """Every acknowledged write is on the new primary, and nothing else."""
    assert (run.result.verdict.lost, run.result.verdict.phantom) == (0, 0)
    assert run.result.writes > 0


def test_nobody_stays_paused(run: Run, arena: Cluster) -> None:
    assert paused_databases(arena) == []


def test_no_resume_timer_is_left(run: Run, arena: Cluster) -> None:
    """A leftover timer would end a PAUSE that the operator gives later."""
    assert timers(arena) is None


def test_deliberate_pause_outlives_the_timers(run: Run, arena: Cluster) -> None:
    """The operator pauses a database right after a switchover, and `status` reports it."""
    database = arena.settings.app_database
    with pgbouncer.closing_console(arena, PGBOUNCER[0]) as console:
        console.execute(f"PAUSE {database}".encode())
        try:
            steady(resume_timer.LIMIT_SECONDS + MARGIN_SECONDS)
            kept = paused_databases(arena)
            told = json.loads(invoke(arena.home, "status", "--json").stdout)["problems"]
        finally:
            console.execute(f"RESUME {database}".encode())
    assert kept == [f"{PGBOUNCER[0]}/{database}"]
    (problem,) = told
    assert PGBOUNCER[0] in problem
    assert f"base {database} : en pause (PAUSE)" in problem


def test_long_transaction_makes_it_give_up(settled: Primary, arena: Cluster) -> None:
    """The primary and timeline are unchanged, nothing stays paused, and the transaction lives."""
    with connect.connection(arena, "pooled") as client:
        client.execute("BEGIN")
        client.execute("SELECT 1")
        done = invoke(arena.home, "switchover", "--wait", "3")
        after = current_primary(arena)
        row = client.execute("SELECT 2").fetchone()
        client.execute("COMMIT")
    assert (done.returncode, after, paused_databases(arena), row) == (2, settled, [], (2,))
    s = arena.settings
    assert f"base {s.app_database}, rôle {s.app_user}, depuis" in done.stderr


@pytest.mark.parametrize("service", ["pooled", "pooled_ro", "rw"])
def test_long_transaction_is_waited_for(settled, arena, service):
    """The transaction commits, and short transactions on its database continue meanwhile."""
    with connect.connection(arena, service) as long, served(arena) as (writers, _):
        long.execute("BEGIN")
        long.execute("SELECT pg_sleep(3)")
        with started(arena.home, "switchover") as command:
            command.until("Transactions longues attendues")
            for _ in range(WRITES_MEANWHILE):
                connect.write(arena, "pooled")
                steady(0.5)
            assert current_primary(arena) == settled
            long.execute("COMMIT")
            assert command.end() == 0

    assert current_primary(arena).leader != settled.leader
    assert (writers.result.errors, writers.result.verdict.lost) == ((), 0)


def test_long_transaction_is_ended_on_request(settled, arena):
    """Only that transaction gets an error, although its client starts another at once."""
    stop, ended = threading.Event(), []

    def retry():
        while not stop.is_set():
            try:
                with connect.connection(arena, "pooled") as long:
                    long.execute("BEGIN")
                    while not stop.wait(0.2):
                        long.execute("SELECT 1")
            except psycopg.OperationalError as error:
                ended.append(error)

    with ThreadPoolExecutor(1) as pool, served(arena) as (writers, _):
        client = pool.submit(retry)
        try:
            done = invoke(arena.home, "switchover", "--wait", "0", "--terminate-after", "2")
        finally:
            stop.set()
        client.result()

    assert len(ended) == 1
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Transactions arrêtées" in done.stdout
    assert current_primary(arena).leader != settled.leader
    assert writers.result.errors == ()


def test_asynchronous_target_is_refused(settled: Primary, arena: Cluster) -> None:
    """An asynchronous replica may lack acknowledged writes."""
    members = Patroni(arena).members()
    target = next(m.name for m in members if m.role == "replica")
    done = invoke(arena.home, "switchover", "--to", target)
    assert (done.returncode, current_primary(arena)) == (2, settled)
    assert f"{target} n'est pas synchrone" in done.stderr


def test_plan_changes_nothing(settled: Primary, arena: Cluster) -> None:
    done = invoke(arena.home, "switchover", "--plan")
    assert (done.returncode, current_primary(arena)) == (0, settled)
    assert settled.leader in done.stdout


@pytest.mark.parametrize(
    ("step", "holding"),
    [
        pytest.param(*row, id=row[0], marks=() if row[0] in PLAYED else pytest.mark.variant)
        for row in STEPS
    ],
)
def test_pause_ends_within_the_limit_when_the_command_is_killed(
    settled: Primary, arena: Cluster, step: str, holding: bool
) -> None:
    kill(arena, step)
    start = time.monotonic()
    first = paused_databases(arena)
    wait_until(
        lambda: ", ".join(paused_databases(arena)) or None,
        "Personne en pause",
        resume_timer.LIMIT_SECONDS + MARGIN_SECONDS,
        poll=0.1,
    )
    assert bool(first) or not holding, "personne n'était en pause : le test ne prouve rien"
    assert time.monotonic() - start <= resume_timer.LIMIT_SECONDS + MARGIN_SECONDS


def test_resume_without_a_pause_gives_the_expected_message(arena: Cluster) -> None:
    """The timer and the command both rely on this message of PgBouncer."""
    with (
        pgbouncer.closing_console(arena, PGBOUNCER[0]) as console,
        pytest.raises(Exception, match=NOT_PAUSED),
    ):
        console.execute(f"RESUME {arena.settings.app_database}".encode())


def kill(arena: Cluster, step: str) -> None:
    """Kill `invoke switchover` as soon as it announces a step."""
    with subprocess.Popen(
        argv("switchover"),
        cwd=ROOT,
        env=environment(arena.home),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        assert process.stdout is not None
        said = []
        for line in process.stdout:
            said.append(line)
            if line.lstrip().startswith(f"… {step}"):
                process.kill()
                break
        else:
            pytest.fail("étape jamais annoncée : " + "".join(said))
