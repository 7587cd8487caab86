"""Test that the pools of fifty databases with default settings follow the demand."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import pgbouncer
from citadelle.clients.prometheus import Prometheus
from citadelle.model.network import pools
from tests.operator import invoke
from tests.watch import _browser

NAMES = [f"Base-{number:02}" for number in range(49)]
SECONDS = 120


@pytest.fixture(scope="module", autouse=True)
def applied(site):
    """Declare the databases with a single owner, so that one password is enough."""
    site.apply("databases:\n" + "".join(f"  {name}: {{owner: tous}}\n" for name in NAMES))


@contextmanager
def working(site, clients, order):
    """Have the given number of clients of each database repeat a statement without an error."""
    stop, rounds = threading.Event(), dict.fromkeys(clients, 0)
    places = {name: site.parameters(name, "tous", "pooled") for name in clients}

    def client(name):
        with psycopg.connect(**places[name] | {"connect_timeout": SECONDS}, autocommit=True) as one:
            while not stop.is_set():
                one.execute(order)
                rounds[name] += 1

    with ThreadPoolExecutor(sum(clients.values())) as pool:
        running = []
        try:
            for name, count in clients.items():
                running += [pool.submit(client, name) for _ in range(count)]
                wait_until(
                    lambda name=name: None if rounds[name] else "rien", name, SECONDS, poll=0.02
                )
            yield rounds
        finally:
            stop.set()
        for one in running:
            one.result()


def server_connections(site):
    """Return the connections to PostgreSQL of each database, at the pooler that clients use."""
    with pgbouncer.closing_console(site.cluster, site.cluster.pgbouncer[0]) as console:
        rows = pgbouncer.pools(console)
    return {
        r["database"]: int(r["sv_active"]) + int(r["sv_idle"]) for r in rows if r["user"] == "tous"
    }


def until(site, condition):
    """Wait until the numbers of server connections satisfy a condition."""
    wait_until(
        lambda: None if condition(now := server_connections(site)) else str(now), "Pools", SECONDS
    )


def test_busy_one_takes_what_is_left_and_starves_nobody(site):
    """The busy database then makes room for two others that are equally busy."""
    with working(site, {NAMES[0]: 60}, "SELECT pg_sleep(0.5)"):
        until(site, lambda now: now[NAMES[0]] == site.cluster.settings.pool_ceiling)
        for name in NAMES[1:]:
            assert site.run(name, "tous", "SELECT 1", "pooled") == [(1,)]
        with working(site, {NAMES[1]: 60, NAMES[2]: 60}, "SELECT pg_sleep(0.5)"):
            until(site, lambda now: all(12 <= now[name] <= 17 for name in NAMES[:3]))


def test_all_busy_stay_within_postgresql_and_go_through_a_switchover(site):
    """None of the 294 clients gets an error."""
    with working(site, dict.fromkeys(NAMES, 6), "SELECT pg_sleep(0.3)") as rounds:
        until(site, lambda now: max(now.values()) <= 4)
        assert site.run(NAMES[0], "tous", "SELECT 1") == [(1,)]
        site.task("switchover")
        before = dict(rounds)
        until(site, lambda _: all(rounds[name] > before[name] for name in NAMES))


def test_sessions_share_what_postgresql_has(site):
    """Three pools get 30 sessions each, and a fourth gets the rest.

    Other databases still accept clients, and `doctor` and `tune` report the shortage.
    """
    shared = pools.session_capacity(site.cluster.topology).shared
    with ExitStack() as stack:
        for name in NAMES[:4]:
            for _ in range(30):
                client = psycopg.connect(**site.parameters(name, "tous", "pooled_session"))
                stack.callback(client.close)
                client.pgconn.send_query(b"SELECT 1")
            expected = 30 if name in NAMES[:3] else shared - 90
            until(site, lambda now, n=name, count=expected: now[f"{n}_session"] >= count)
        for service in ("pooled", "pooled_session", "rw"):
            assert site.run(NAMES[4], "tous", "SELECT 1", service) == [(1,)]
        for task in ("doctor", "tune"):
            said = " ".join(invoke(site.home, task).stdout.split())
            assert "120 clients en mode session" in said
            assert "PG_MAX_CONNECTIONS=400" in said
        assert server_connections(site)[f"{NAMES[3]}_session"] < 20


@pytest.mark.skipif(not _browser.installed(), reason="apt install chromium")
def test_live_page_has_a_row_for_each(site, tmp_path):
    """The page also lists an application that needs session pooling."""
    place = site.parameters(NAMES[0], "tous", "pooled") | {"application_name": "<b>agenda"}
    with psycopg.connect(**place) as client, pytest.raises(psycopg.NotSupportedError):
        client.execute("LISTEN rendez_vous")
    shown = (*NAMES, "tous", "&lt;b&gt;agenda", "LISTEN")

    def absent():
        content, console = browser.open(tmp_path)
        assert console == ""
        return ", ".join(name for name in shown if f"<bdi>{name}</bdi>" not in content) or None

    with _browser.browser(Prometheus(site.cluster)) as browser:
        wait_until(absent, "Bases de la page", SECONDS)
