"""Test a flood of idle or malformed connections on all ports, from one address per network."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Any

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.haproxy import Routing
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.laboratory import ETCD, HAPROXY, PG, PGBOUNCER, WATCH
from tests.security import _flood

# A function from an attack mode to each listener's measurements and the legitimate writers.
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
# These listeners each have their own limit. 5000 and 5001 share one, and poolers are tested apart.
ALONE = [
    listener
    for listener in (*LISTENERS, *PATIENT)
    if not listener.startswith(("rw", "ro", "pooled"))
]
# These attack modes keep their connections open.
HOLDING = [mode for mode in _flood.MODES if mode not in _flood.BRIEF]
# The longest wait allowed for a legitimate write, while two cores also handle the flood.
GAP_SECONDS = 3.0
# The longest login timeout is 10 s (PostgreSQL's authentication_timeout, PgBouncer's
# client_login_timeout and the page's client timeout), and inspect-delay is 5 s. The margin of 50 %
# is needed because a timer starts only when the busy listener has read the client's last bytes.
CUT_SECONDS = 15.0
# The query rate is measured this long without and then with password guessing. Only the ratio is
# checked, since the rate itself depends on the machine.
MOMENT_SECONDS = 3.0
RATIO = 0.5
# The most lines that HAProxy may log for one address: the attempts that it checks, and a few more.
LOGGED = 80


@pytest.fixture(scope="module")
def attacked(copy: Cluster) -> Attacked:
    """A function that floods all listeners in one mode while clients write, cached by mode."""
    return cache(lambda mode: _flood.under_load(copy, mode))


@pytest.mark.parametrize("mode", _flood.MODES)
def test_writers_see_no_error(attacked: Attacked, mode: str) -> None:
    """The writers use both paths, with a kept connection and with a new one for each write."""
    _, writers = attacked(mode)

    assert {f"{w.service}, {w.kept=}": w.errors for w in writers if w.errors} == {}


@pytest.mark.parametrize("mode", _flood.MODES)
def test_writers_never_wait_long(attacked: Attacked, mode: str) -> None:
    """Writes must continue until the very end of the flood."""
    _, writers = attacked(mode)
    assert [f"{w.service}, {w.kept=}" for w in writers if w.stuck()] == []
    gaps = {f"{w.service}, {w.kept=}": w.longest_gap() for w in writers}

    assert {path: gap for path, gap in gaps.items() if gap > GAP_SECONDS} == {}


@pytest.mark.parametrize("node", HAPROXY)
@pytest.mark.parametrize("mode", HOLDING)
def test_one_address_gets_its_share_of_a_load_balancer(
    attacked: Attacked, copy: Cluster, mode: str, node: str
) -> None:
    """Ports 5000 and 5001 share one limit, which leaves slots for other clients."""
    report, _ = attacked(mode)
    rows = [report[f"{service}@{node}"] for service in ("rw", "ro")]
    limit = copy.topology.direct_per_address + copy.settings.spare_connections

    assert sum(row["tried"] for row in rows) > limit
    assert sum(row["given"] for row in rows) > 0
    assert sum(row["held"] for row in rows) <= limit


@pytest.mark.parametrize("listener", ALONE)
@pytest.mark.parametrize("mode", HOLDING[:2])
def test_one_address_gets_its_share_of_each_other_listener(
    attacked: Attacked, copy: Cluster, mode: str, listener: str
) -> None:
    """The limit leaves slots for the nodes and for other clients."""
    report, _ = attacked(mode)
    (limit,) = [d.limit for d in _flood.listeners(copy.topology) if d.name == listener]

    assert report[listener]["tried"] > limit
    assert report[listener]["given"] > 0
    assert report[listener]["held"] <= limit


@pytest.mark.parametrize("node", PGBOUNCER)
@pytest.mark.parametrize("mode", HOLDING[:2])
def test_one_address_gets_its_share_of_a_pooler(copy: Cluster, mode: str, node: str) -> None:
    """The pooler is flooded alone, because two cores cannot reach its limit in a full flood."""
    listener = f"pooled@{node}"
    row = _flood.attack(copy, mode, only=listener)[listener]
    limit = copy.settings.pgbouncer_clients_per_address

    assert row["tried"] > limit
    assert row["given"] > 0
    assert row["held"] <= limit


@pytest.mark.parametrize("listener", LISTENERS)
@pytest.mark.parametrize("mode", HOLDING)
def test_unauthenticated_connection_is_closed_within_seconds(
    attacked: Attacked, mode: str, listener: str
) -> None:
    report, _ = attacked(mode)

    assert _flood.MODES[mode] > CUT_SECONDS
    assert report[listener]["longest_idle"] <= CUT_SECONDS


def test_wrong_passwords_at_the_page_do_not_slow_queries(copy: Cluster) -> None:
    """The process that hashes these passwords also relays every query and writes the same log."""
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
    """Return the log lines about the address that guesses passwords."""
    source = f"{_flood.attacker(topology, _flood.GUESSING)}:"
    lines = engine.logs(topology.container(balancer)).splitlines()
    return [line for line in lines if line.startswith(source)]


def _unseen(topology: Topology, balancer: str) -> str | None:
    return None if _tries(topology, balancer) else "aucun essai"
