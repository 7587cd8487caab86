"""Test a flood of idle or malformed connections on all ports, from one address per network."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Any

import pytest

from citadelle.base.progress import wait_until
from citadelle.clients import engine
from citadelle.clients.haproxy import Routing
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.laboratory import ETCD, HAPROXY, PG, PGBOUNCER, WATCH
from tests.security import _flood

# By the name of the way of attacking: what each listener granted, and the honest writers.
Attacked = Callable[[str], tuple[dict[str, Any], list[_flood.Writer]]]

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

LISTENERS = [
    *(f"{service}@{node}" for service in ("rw", "ro", "admin") for node in HAPROXY),
    *(f"pooled@{node}" for node in PGBOUNCER),
    *(f"watch@{node}" for node in WATCH),
    *(f"{service}@{node}" for service in ("postgresql", "rest", "tunnel") for node in PG),
]
# etcd before 3.5.33 waits for ever for a handshake that does not end (GHSA-6vch-q96h-7gc3, LI-07).
PATIENT = [f"{service}@{node}" for service in ("etcd-client", "etcd-peer") for node in ETCD]
# Listeners with a count of their own: 5000 and 5001 share one. The poolers' has its own test.
ALONE = [
    listener
    for listener in (*LISTENERS, *PATIENT)
    if not listener.startswith(("rw", "ro", "pooled"))
]
# The ways that keep a connection open.
HOLDING = [mode for mode in _flood.MODES if mode not in _flood.BRIEF]
# What an honest client may wait for one write while two cores also serve the flood.
GAP_SECONDS = 3.0
# The patience of each listener (inspect-delay 5 s; PostgreSQL's authentication_timeout, PgBouncer's
# client_login_timeout and the page's client timeout, 10 s), plus half as much: its clock starts
# when it has read the last word, and two cores serve the whole flood.
CUT_SECONDS = 15.0
# A moment without, then with wrong passwords at the administration page, in the same test: what a
# machine does in a second says little, the ratio of two seconds in a row does.
MOMENT_SECONDS = 3.0
RATIO = 0.5
# What the page's load balancer writes of one address's tries: those that it looks at, and a few.
LOGGED = 80


@pytest.fixture(scope="module")
def attacked(copy: Cluster) -> Attacked:
    """Attack in one way, every listener at once, honest writers beside it; once for each way."""
    return cache(lambda mode: _flood.under_load(copy, mode))


@pytest.mark.parametrize("mode", _flood.MODES)
def test_writers_see_no_error(attacked: Attacked, mode: str) -> None:
    """By the pooler and directly, by a kept connection and by a new one for each write."""
    _, writers = attacked(mode)

    assert {f"{w.service}, {w.kept=}": w.errors for w in writers if w.errors} == {}


@pytest.mark.parametrize("mode", _flood.MODES)
def test_writers_never_wait_long(attacked: Attacked, mode: str) -> None:
    """Writes go on during the whole flood, to its end."""
    _, writers = attacked(mode)
    assert [f"{w.service}, {w.kept=}" for w in writers if w.stuck()] == []
    gaps = {f"{w.service}, {w.kept=}": w.longest_gap() for w in writers}

    assert {path: gap for path, gap in gaps.items() if gap > GAP_SECONDS} == {}


@pytest.mark.parametrize("node", HAPROXY)
@pytest.mark.parametrize("mode", HOLDING)
def test_one_address_gets_its_share_of_a_load_balancer(
    attacked: Attacked, copy: Cluster, mode: str, node: str
) -> None:
    """5000 and 5001 together: others find a place."""
    report, _ = attacked(mode)
    rows = [report[f"{service}@{node}"] for service in ("rw", "ro")]
    limit = copy.topology.direct_per_address + copy.settings.spare_connections

    assert sum(row["tried"] for row in rows) > limit
    assert sum(row["given"] for row in rows) > 0
    assert sum(row["held"] for row in rows) <= limit


@pytest.mark.parametrize("listener", ALONE)
@pytest.mark.parametrize("mode", HOLDING[:2])
def test_one_address_gets_its_share_of_a_door(
    attacked: Attacked, copy: Cluster, mode: str, listener: str
) -> None:
    """The same at every other listener: nodes and other clients find a place."""
    report, _ = attacked(mode)
    (limit,) = [d.limit for d in _flood.listeners(copy.topology) if d.name == listener]

    assert report[listener]["tried"] > limit
    assert report[listener]["given"] > 0
    assert report[listener]["held"] <= limit


@pytest.mark.parametrize("node", PGBOUNCER)
@pytest.mark.parametrize("mode", HOLDING[:2])
def test_one_address_gets_its_share_of_a_pooler(copy: Cluster, mode: str, node: str) -> None:
    """Flooded alone: beside every other port, two cores open fewer connections than its limit."""
    listener = f"pooled@{node}"
    row = _flood.attack(copy, mode, only=listener)[listener]
    limit = copy.settings.pgbouncer_clients_per_address

    assert row["tried"] > limit
    assert row["given"] > 0
    assert row["held"] <= limit


@pytest.mark.parametrize("listener", LISTENERS)
@pytest.mark.parametrize("mode", HOLDING)
def test_connection_without_proof_is_cut(attacked: Attacked, mode: str, listener: str) -> None:
    """It holds its place for seconds, not for as long as it likes."""
    report, _ = attacked(mode)

    assert _flood.MODES[mode] > CUT_SECONDS
    assert report[listener]["longest_idle"] <= CUT_SECONDS


def test_wrong_passwords_at_the_page_do_not_slow_queries(copy: Cluster) -> None:
    """The process that hashes them carries everybody's queries, and writes one log."""
    topology, balancer = copy.topology, HAPROXY[0]
    quiet = _flood.queries(copy, balancer, MOMENT_SECONDS)
    with ThreadPoolExecutor(1) as pool:
        attack = pool.submit(_flood.guess, copy, balancer)
        wait_until(lambda: _unseen(topology, balancer), "Attaque", _flood.SECONDS[_flood.GUESSING])
        attacked = _flood.queries(copy, balancer, MOMENT_SECONDS)
        known = Routing(copy).routes()
        attack.result()

    assert attacked > RATIO * quiet
    assert balancer in known
    assert len(_tries(topology, balancer)) <= LOGGED


def _tries(topology: Topology, balancer: str) -> list[str]:
    """Return the log's lines about who tries wrong passwords."""
    source = f"{_flood.attacker(topology, _flood.GUESSING)}:"
    lines = engine.logs(topology.container(balancer)).splitlines()
    return [line for line in lines if line.startswith(source)]


def _unseen(topology: Topology, balancer: str) -> str | None:
    return None if _tries(topology, balancer) else "aucun essai"
