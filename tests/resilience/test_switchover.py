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

from citadelle.apply import readiness
from citadelle.apply.switchover import resume_timer
from citadelle.base.progress import wait_until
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

# Steps of the command by their first words, and whether its clients are held when each begins.
STEPS = (
    ("Vérifications", False),
    ("Consoles et minuteur", False),
    ("Fin des transactions longues", False),
    ("Bascule par Patroni", True),
    ("HAProxy : écritures", True),
    ("HAProxy : lectures", True),
    ("Leader etcd", False),
)
# Killed before the pause, and during it.
PLAYED = ("Consoles et minuteur", "Bascule par Patroni")
# A look at every console takes milliseconds; one second is what a busy machine may add.
MARGIN_SECONDS = 1.0
# Load before and after, so that the longest gap is that of the switchover.
AROUND_SECONDS = 3.0
WRITES_MEANWHILE = 10

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@dataclass(frozen=True)
class Place:
    """Who is the primary, and on which timeline."""

    leader: str
    timeline: int


@dataclass(frozen=True)
class Run:
    """One switchover under load: the command, the load, the cluster before and after."""

    done: subprocess.CompletedProcess[str]
    result: Result
    before: Place
    after: Place


def place(arena: Cluster) -> Place:
    """Return the primary as Patroni sees it."""
    members = Patroni(arena).members()
    [leader] = [m for m in members if m.role == "leader"]
    assert leader.timeline is not None
    return Place(leader.name, leader.timeline)


def settle(arena: Cluster) -> None:
    """Wait until the next switchover would be possible, timers of the last one included."""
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


def held(arena: Cluster) -> list[str]:
    """Return the databases whose clients are held now."""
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
    before = place(arena)
    with running(arena, LoadPlan(threads=4, path="pooled", mode="rw")) as load:
        steady()
        done = invoke(arena.home, "switchover")
        steady()
    return Run(done, load.result, before, place(arena))


@pytest.fixture
def settled(arena: Cluster) -> Iterator[Place]:
    """The cluster at rest, before and after."""
    settle(arena)
    yield place(arena)
    settle(arena)


def test_it_succeeds(run: Run) -> None:
    """The command says so."""
    assert run.done.returncode == 0, run.done.stdout + run.done.stderr


def test_another_node_is_the_primary(run: Run) -> None:
    """One timeline later: a promotion, not a restart."""
    assert run.after.leader != run.before.leader
    assert run.after.timeline == run.before.timeline + 1


def test_no_client_sees_an_error(run: Run) -> None:
    """What a planned operation must never cost."""
    assert run.result.errors == ()


def test_nothing_is_lost(run: Run) -> None:
    """Every acknowledged write is on the new primary, and nothing else."""
    assert (run.result.verdict.lost, run.result.verdict.phantom) == (0, 0)
    assert run.result.writes > 0


def test_nobody_stays_paused(run: Run, arena: Cluster) -> None:
    """Once the command has ended."""
    assert held(arena) == []


def test_timers_are_out(run: Run, arena: Cluster) -> None:
    """A later PAUSE of the operator is his: no timer ends it."""
    assert timers(arena) is None


def test_deliberate_pause_outlives_the_timers(run: Run, arena: Cluster) -> None:
    """The same, seen from the operator's side: he pauses right after a switchover."""
    database = arena.settings.app_database
    with pgbouncer.closing_console(arena, PGBOUNCER[0]) as console:
        console.execute(f"PAUSE {database}".encode())
        try:
            steady(resume_timer.LIMIT_SECONDS + MARGIN_SECONDS)
            kept = held(arena)
            told = json.loads(invoke(arena.home, "status", "--json").stdout)["problems"]
        finally:
            console.execute(f"RESUME {database}".encode())
    assert kept == [f"{PGBOUNCER[0]}/{database}"]
    (problem,) = told
    assert PGBOUNCER[0] in problem
    assert f"base {database} : en pause (PAUSE)" in problem


def test_long_transaction_makes_it_give_up(settled: Place, arena: Cluster) -> None:
    """Nothing changed: same primary, same timeline, nobody paused, the transaction goes on."""
    with connect.connection(arena, "pooled") as client:
        client.execute("BEGIN")
        client.execute("SELECT 1")
        done = invoke(arena.home, "switchover", "--wait", "3")
        after = place(arena)
        row = client.execute("SELECT 2").fetchone()
        client.execute("COMMIT")
    assert (done.returncode, after, held(arena), row) == (2, settled, [], (2,))
    s = arena.settings
    assert f"base {s.app_database}, rôle {s.app_user}, depuis" in done.stderr


@pytest.mark.parametrize("service", ["pooled", "pooled_ro", "rw"])
def test_long_transaction_is_waited_for(settled, arena, service):
    """It commits, and short clients of the same database go on meanwhile."""
    with connect.connection(arena, service) as long, served(arena) as (writers, _):
        long.execute("BEGIN")
        long.execute("SELECT pg_sleep(3)")
        with started(arena.home, "switchover") as command:
            command.until("Transactions longues attendues")
            for _ in range(WRITES_MEANWHILE):
                connect.write(arena, "pooled")
                steady(0.5)
            assert place(arena) == settled
            long.execute("COMMIT")
            assert command.end() == 0

    assert place(arena).leader != settled.leader
    assert (writers.result.errors, writers.result.verdict.lost) == ((), 0)


def test_long_transaction_is_ended_on_request(settled, arena):
    """It alone sees an error, and is named; its client starts another one at once."""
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
    assert place(arena).leader != settled.leader
    assert writers.result.errors == ()


def test_asynchronous_target_is_refused(settled: Place, arena: Cluster) -> None:
    """It may miss acknowledged writes."""
    members = Patroni(arena).members()
    target = next(m.name for m in members if m.role == "replica")
    done = invoke(arena.home, "switchover", "--to", target)
    assert (done.returncode, place(arena)) == (2, settled)
    assert f"{target} n'est pas synchrone" in done.stderr


def test_plan_changes_nothing(settled: Place, arena: Cluster) -> None:
    """It only says what would happen."""
    done = invoke(arena.home, "switchover", "--plan")
    assert (done.returncode, place(arena)) == (0, settled)
    assert settled.leader in done.stdout


@pytest.mark.parametrize(
    ("step", "holding"),
    [
        pytest.param(*row, id=row[0], marks=() if row[0] in PLAYED else pytest.mark.variant)
        for row in STEPS
    ],
)
def test_killed(settled: Place, arena: Cluster, step: str, holding: bool) -> None:
    """Killed with -9 when a step begins: nobody is paused longer than the limit."""
    kill(arena, step)
    start = time.monotonic()
    first = held(arena)
    wait_until(
        lambda: ", ".join(held(arena)) or None,
        "Personne en pause",
        resume_timer.LIMIT_SECONDS + MARGIN_SECONDS,
        poll=0.1,
    )
    assert bool(first) or not holding, "personne n'était en pause : le test ne prouve rien"
    assert time.monotonic() - start <= resume_timer.LIMIT_SECONDS + MARGIN_SECONDS


def test_console_says_what_the_timer_takes_for_done(arena: Cluster) -> None:
    """PgBouncer's words for a RESUME of what runs, on which the timer and the command rely."""
    with (
        pgbouncer.closing_console(arena, PGBOUNCER[0]) as console,
        pytest.raises(Exception, match=NOT_PAUSED),
    ):
        console.execute(f"RESUME {arena.settings.app_database}".encode())


def kill(arena: Cluster, step: str) -> None:
    """Kill `invoke switchover` as soon as it announces a step."""
    with subprocess.Popen(  # our own tasks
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
