"""Test that a load on a healthy cluster loses nothing, and detects lost or phantom rows."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.lab.load.load import Load
from citadelle.lab.load.load_plan import PATHS, LoadPlan
from citadelle.lab.load.run import running
from citadelle.lab.load.session import ANSWER_SECONDS, NAME, STOP_SECONDS
from citadelle.model.cluster import Cluster
from tests.laboratory import PG
from tests.resilience._relay import Relay, relay

# This allows for a hundred requests, each on a new connection through two proxies.
RUN_SECONDS = 60
CLIENTS = 4
# The length of an outage, and how late clients may notice its end. With RETRY_SECONDS, psycopg's
# pool retries every 0.1 to 0.2 s, and connecting through two proxies adds some time. By default it
# would retry after 0.9 s, 2.7 s and 6.3 s at the earliest, which is 2.3 s after this outage, so the
# test detects a pool that has lost that setting.
OUTAGE_SECONDS = 4.0
NOTICE_SECONDS = 2.0
# The number of writes before and after a test disturbs the load, and their timeout.
SOME = 50
SOME_SECONDS = 30

Connection = psycopg.Connection[tuple[object, ...]]


@pytest.fixture
def cluster(arena):
    """The arena, which replaces the usual cluster because no other one may be running."""
    return Cluster.load(arena.home)


@pytest.fixture
def primary(cluster: Cluster) -> Iterator[Connection]:
    """The application's connection to the primary, through an endpoint that is open to it."""
    service = "pooled" if cluster.settings.pooling == "strict" else "rw"
    with connect.connection(cluster, service) as connection:
        yield connection


@pytest.fixture(params=PATHS)
def path(request: pytest.FixtureRequest, cluster: Cluster) -> str:
    """Each entrance that the settings open to applications."""
    if cluster.settings.pooling == "strict" and request.param != "pooled":
        pytest.skip("POOLING=strict : cette entrée est fermée aux applications")
    return str(request.param)


def await_writes(load: Load, more: int = SOME) -> None:
    """Wait until the load has had that many more writes acknowledged."""
    target = load.recorder.acknowledged + more

    def missing() -> str | None:
        seen = load.recorder.acknowledged
        return None if seen >= target else f"{seen} écritures"

    wait_until(missing, f"{target} écritures acquittées", SOME_SECONDS)


@pytest.fixture
def listener(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Relay]:
    """A relay through which all clients connect, so that an outage spares the cluster."""
    direct = connect.parameters(cluster, "pooled")
    with relay(direct["host"].split(",")[0], int(direct["port"].split(",")[0])) as found:

        def parameters(*_: object) -> dict[str, Any]:
            return direct | {"host": "127.0.0.1", "port": str(found.port)}

        monkeypatch.setattr(connect, "parameters", parameters)
        yield found


def outage(load: Load, listener: Relay) -> float:
    """Cut the relay for a while, and return the actual length of the outage in seconds."""
    listener.cut()
    start = time.monotonic()
    load.wait(OUTAGE_SECONDS)
    seconds = time.monotonic() - start
    listener.restore()
    return seconds


def forget(load: Load, primary: Connection) -> None:
    """Remove the ledger and rows that a failed verdict keeps for inspection."""
    load.ledger.remove()
    primary.execute("DELETE FROM citadelle_ledger WHERE run = %s", (load.run,))


@pytest.mark.parametrize("kept", [True, False], ids=["pool", "connexion par requête"])
def test_short_run_is_clean(cluster: Cluster, path: str, kept: bool) -> None:
    """On a healthy cluster, every request succeeds and every acknowledged write is found."""
    mode = "ro" if path == "ro" else "mixed"
    plan = LoadPlan(threads=CLIENTS, requests=2 * SOME, mode=mode, path=path, kept=kept)
    with running(cluster, plan) as load:
        load.wait(RUN_SECONDS)

    result = load.result
    assert (result.problems(), result.errors) == ([], ())
    assert result.answered == 2 * SOME
    assert result.verdict.kept == result.writes


def test_writer_is_the_leader(cluster: Cluster, leader: str) -> None:
    """The ledger knows which server acknowledged, although the gateway hides its address."""
    with running(cluster, LoadPlan(threads=2, requests=SOME)) as load:
        load.wait(SOME_SECONDS)

    nodes = {int(cluster.topology.address(node, "pg")): node for node in PG}
    assert [nodes[writer.server] for writer in load.result.verdict.writers] == [leader]


def test_acknowledged_row_that_is_missing_counts_as_lost(
    cluster: Cluster, primary: Connection
) -> None:
    with running(cluster, LoadPlan(threads=2)) as load:
        await_writes(load)
        order = "DELETE FROM citadelle_ledger WHERE run = %s AND client = 0 AND sequence = 1"
        primary.execute(order, (load.run,))

    assert load.result.verdict.lost_examples == ((0, 1),)
    forget(load, primary)


def test_row_that_no_client_sent_counts_as_a_phantom(cluster: Cluster, primary: Connection) -> None:
    with running(cluster, LoadPlan(threads=2)) as load:
        await_writes(load)
        order = "INSERT INTO citadelle_ledger (run, client, sequence) VALUES (%s, 1, 123456789)"
        primary.execute(order, (load.run,))

    assert load.result.verdict.phantom_examples == ((1, 123456789),)
    forget(load, primary)


def break_connections(load: Load, primary: Connection) -> None:
    """Terminate the load's backends until a client notices, since some of them are idle."""
    order = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name ^@ %s"

    def unnoticed() -> str | None:
        primary.execute(order, (NAME,))
        return None if load.recorder.snapshot().errors else "aucune erreur"

    wait_until(unnoticed, "Connexions rompues", SOME_SECONDS, poll=0.05)


def test_run_survives_its_connections(cluster: Cluster, primary: Connection, path: str) -> None:
    """When backends are terminated, requests in flight fail and no acknowledged write is lost."""
    if path == "ro":
        pytest.skip("rien ne s'écrit par cette entrée")
    with running(cluster, LoadPlan(threads=CLIENTS, path=path)) as load:
        await_writes(load)
        load.mark("connexions rompues")
        break_connections(load, primary)
        await_writes(load)

    result = load.result
    assert result.verdict.clean
    assert result.verdict.doubt <= result.error_count


@pytest.mark.parametrize("kept", [True, False], ids=["pool", "connexion par requête"])
def test_outage_is_measured(cluster: Cluster, listener: Relay, kept: bool) -> None:
    """The measured gap must be the outage itself, without the client's own backoff."""
    with running(cluster, LoadPlan(threads=CLIENTS, kept=kept)) as load:
        await_writes(load)
        away = outage(load, listener)
        await_writes(load)

    gap = load.result.longest_gap_seconds
    assert gap is not None
    assert away < gap < away + NOTICE_SECONDS
    assert load.result.verdict.clean
    if kept:  # the application sees what was in flight fail, and nothing else
        assert {e.stage for e in load.result.errors} == {"requête"}
        assert load.result.error_count <= CLIENTS
        assert sum(e.count for e in load.result.refusals) > 0


def test_open_loop_does_not_hide_an_outage(cluster: Cluster, listener: Relay) -> None:
    """The latency of a request that was due during the outage includes its wait."""
    with running(cluster, LoadPlan(threads=CLIENTS, rate=50)) as load:
        await_writes(load)
        outage(load, listener)
        await_writes(load, 3 * SOME)

    assert load.result.max_ms is not None
    assert load.result.max_ms > 1000 * OUTAGE_SECONDS * 0.9


@pytest.mark.slow
def test_silent_entrance_does_not_hold_the_run(cluster: Cluster, listener: Relay) -> None:
    """A frozen proxy neither answers nor closes, and the run must still end on time."""
    with running(cluster, LoadPlan(threads=CLIENTS)) as load:
        await_writes(load)
        listener.silent.set()
        load.wait(1)
        load.stop()
        start = time.monotonic()
        load.wait(ANSWER_SECONDS)
        waited = time.monotonic() - start
        listener.silent.clear()

    assert STOP_SECONDS - 1 < waited < STOP_SECONDS + 5
    assert [e.name for e in load.result.errors] == ["AnswerTimeout"]
    assert load.result.verdict.clean
