"""Test how HAProxy's statistics are read to tell where the load balancers send connections."""

from __future__ import annotations

import pytest

from citadelle.clients import haproxy
from citadelle.clients.haproxy import (
    Refusals,
    Routes,
    only_replica,
    reads_from,
    refused,
    routing_problem,
    serving,
    writes_elsewhere,
)
from tests.laboratory import HAPROXY

# These statistics are in the format of HAProxy 3.0, without most columns.
PAGE = """# pxname,svname,scur,status
rw,FRONTEND,3,OPEN
rw_pool,FRONTEND,3,OPEN
rw,pg1,1,UP
rw,pg2,0,DOWN
rw,pg3,0,DOWN 1/2
rw,BACKEND,1,UP
ro,FRONTEND,1,OPEN
ro,pg1,0,UP 1/2
ro,pg2,0,UP
ro,pg3,0,MAINT
ro,BACKEND,1,UP
check_rw,pg2,0,UP
"""


REFUSING = """# pxname,svname,status,lastsess
trop_par_adresse,refus,no check,-1
trop_par_adresse,BACKEND,UP,{address}
trop_en_tout,refus,no check,-1
trop_en_tout,BACKEND,UP,{all}
rw,BACKEND,UP,0
"""


def routes(rw: str, ro: str) -> Routes:
    """Return the same routes for both load balancers, with nodes given by their digits."""
    sides = {haproxy.READ_WRITE: rw, haproxy.READ_ONLY: ro}
    one = {side: frozenset(f"pg{n}" for n in nodes) for side, nodes in sides.items()}
    return dict.fromkeys(HAPROXY, one)


def test_servers_that_get_connections() -> None:
    """A server counts while it is UP, even if it has started to fail its checks."""
    assert serving(PAGE) == {"rw": {"pg1"}, "ro": {"pg1", "pg2"}}


@pytest.mark.parametrize(
    ("address", "everybody", "expected"),
    [
        (-1, -1, {}),
        (0, -1, {"trop_par_adresse": 0}),
        (601, 600, {"trop_en_tout": 600}),
    ],
)
def test_only_recent_refusals_are_reported(
    address: int, everybody: int, expected: Refusals
) -> None:
    """Only the refusals of the last ten minutes are reported."""
    assert refused(REFUSING.format(address=address, all=everybody)) == expected


def test_writes_routed_to_the_primary_pass() -> None:
    assert writes_elsewhere(routes("1", "23"), "pg1") is None


@pytest.mark.parametrize("rw", ["", "2", "12"])
def test_misrouted_writes_are_reported(rw: str) -> None:
    """Writes go to no node, to another node, or to two nodes at once."""
    assert "écritures" in str(writes_elsewhere(routes(rw, "23"), "pg1"))


def test_one_misrouting_load_balancer_is_reported() -> None:
    """PgBouncer may use either load balancer, so both must be right."""
    mixed = {**routes("2", "13"), HAPROXY[1]: routes("1", "23")[HAPROXY[1]]}

    assert str(writes_elsewhere(mixed, "pg2")).startswith(HAPROXY[1])


@pytest.mark.parametrize("judge", [writes_elsewhere, reads_from, only_replica, routing_problem])
def test_silent_load_balancer_is_not_right(judge) -> None:
    """The routes of a load balancer that does not answer are unknown."""
    silent = routes("1", "23") | {HAPROXY[1]: {}}

    assert judge(silent, "pg1") == f"{HAPROXY[1]} ne répond pas"


@pytest.mark.parametrize(("ro", "alone"), [("23", False), ("3", False), ("2", True), ("", True)])
def test_last_replica_serving_reads_is_detected(ro: str, *, alone: bool) -> None:
    """Before a replica leaves, another one must be able to take its readers."""
    assert (only_replica(routes("1", ro), "pg2") is not None) is alone


def test_primary_among_the_readers() -> None:
    """Read-only sessions that reach the primary would be cut a moment later."""
    assert "lectures" in str(reads_from(routes("1", "12"), "pg1"))


@pytest.mark.parametrize(("rw", "ro", "right"), [("1", "23", True), ("123", "123", False)])
def test_load_balancer_that_starts_is_not_settled(rw: str, ro: str, right: bool) -> None:
    """Until its first checks HAProxy treats all servers as up, so writes could reach a replica."""
    assert (routing_problem(routes(rw, ro), "pg1") is None) == right
