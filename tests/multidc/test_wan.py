"""Test `invoke wan` by measuring the link between two sites before, during and after it applies."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff import namespace
from citadelle.lab.wan import delay_line, emulation
from citadelle.lab.wan.emulation import CUT, Impairment, LinkState
from citadelle.lab.wan.link import Link
from citadelle.model.cluster import Cluster
from tests.laboratory import HAPROXY, PG
from tests.multidc._line import CONNECT_SECONDS, Ends, Measured

LATENCY, JITTER, LOSS, RATE = 40.0, 10.0, 10.0, 8e6
SLOW = Link(LATENCY, JITTER, LOSS, RATE)
CONNECTIONS, DATAGRAMS = 20, 400
# This is four standard deviations of a binomial distribution, exceeded in one run of 16,000.
DEVIATION = 4 * (DATAGRAMS * LOSS / 100 * (1 - LOSS / 100)) ** 0.5
SIZE = 1_000_000
# Headers take 52 bytes of each 1,500.
USEFUL = 1448 / 1500
# No packet crosses the slowed link in less than this.
NEAR_SECONDS = 0.030
FAR, NEAR = (("pg1", "pg3"), ("pg3", "pg1")), ("pg1", "pg2")
# Throughput is measured between the load balancers, which exchange no WAL: one segment would fill
# this link for 16 s.
PACED = ((HAPROXY[0], HAPROXY[1]), (HAPROXY[1], HAPROXY[0]))


@pytest.fixture(scope="module")
def ends(arena: Cluster) -> Iterator[Ends]:
    """Measurement servers beside PostgreSQL and HAProxy. The teardown restores the link."""
    found = Ends(arena.topology)
    try:
        with found.serving(*PG, *HAPROXY):
            yield found
    finally:
        emulation.off(arena)


@pytest.fixture(scope="module")
def before(ends: Ends) -> Measured:
    """Measurements of the link before any impairment."""
    return ends.measure("pg1", "pg3", connections=CONNECTIONS, datagrams=DATAGRAMS)


@dataclass(frozen=True)
class Seen:
    """Measurements over the slowed link, and the state that the product reports for it."""

    between: dict[tuple[str, str], Measured]
    from_host: float
    impairment: Impairment
    state: LinkState


@pytest.fixture(scope="module")
def slow(arena: Cluster, ends: Ends, before: Measured) -> Seen:
    """Slow the link down, and measure it between sites, within a site and from the host."""
    impairment = emulation.slow(arena, SLOW)
    between = {
        pair: ends.measure(*pair, connections=CONNECTIONS, datagrams=DATAGRAMS)
        for pair in (*FAR, NEAR)
    }
    state = emulation.observe(arena)
    return Seen(between, ends.from_host("pg3"), impairment, state)


@pytest.fixture(scope="module")
def paced(arena: Cluster, ends: Ends, slow: Seen) -> dict[tuple[str, str], float]:
    """The seconds that a transfer takes in each direction, on a rate-limited link without loss."""
    emulation.slow(arena, Link(rate_bits=RATE))
    return {pair: ends.measure(*pair, size=SIZE).seconds for pair in PACED}


every_direction = pytest.mark.parametrize("pair", FAR, ids="→".join)


def test_link_is_fast_and_lossless_at_first(before: Measured) -> None:
    """The other tests would prove nothing on a link that was already slow."""
    assert min(before.times) < NEAR_SECONDS
    assert before.arrived == DATAGRAMS


@every_direction
def test_delay(slow: Seen, pair: tuple[str, str]) -> None:
    """A connection takes one packet in each direction, each delayed by 30 to 50 ms."""
    shortest = min(slow.between[pair].times)

    assert shortest >= 2 * (LATENCY - JITTER) / 1000
    assert shortest <= 2 * (LATENCY + JITTER) / 1000 + NEAR_SECONDS


@every_direction
def test_datagram_loss_matches_the_requested_rate(slow: Seen, pair: tuple[str, str]) -> None:
    lost = DATAGRAMS - slow.between[pair].arrived

    assert abs(lost - DATAGRAMS * LOSS / 100) <= DEVIATION


def test_same_site_is_untouched(slow: Seen) -> None:
    near = slow.between[NEAR]

    assert min(near.times) < NEAR_SECONDS
    assert near.arrived == DATAGRAMS


def test_host_is_untouched(slow: Seen) -> None:
    """The operator's commands and clients do not cross the emulated link."""
    assert slow.from_host < NEAR_SECONDS


def test_reported_state_matches_the_impairment(slow: Seen) -> None:
    """The state is read back from each node's network namespace."""
    assert slow.state.impairment == slow.impairment
    assert slow.state.problems() == []


@pytest.mark.parametrize("pair", PACED, ids="→".join)
def test_transfer_time_matches_the_rate_limit(
    paced: dict[tuple[str, str], float], pair: tuple[str, str]
) -> None:
    least = 8 * SIZE / RATE

    assert least <= paced[pair] <= 2 * least / USEFUL


def test_dead_line_lets_everything_through(
    arena: Cluster, ends: Ends, paced: dict[tuple[str, str], float]
) -> None:
    """A crash of the emulator must not cut off a site, and must be reported."""
    for node in PG:
        engine.cli.docker("kill", delay_line.name(arena.topology, node))
    seen = ends.measure("pg1", "pg3", datagrams=DATAGRAMS)
    problems = emulation.observe(arena).problems()

    assert seen.arrived == DATAGRAMS
    assert sorted(p.partition(" : ")[0] for p in problems) == sorted(PG)


def test_cut_is_silent(arena: Cluster, ends: Ends) -> None:
    """Connections across the link time out rather than being refused; local ones still work."""
    assert emulation.cut(arena).tool == CUT
    start = time.monotonic()
    with pytest.raises(CitadelleError, match="timed out"):
        ends.measure(*FAR[0], connections=1)

    assert time.monotonic() - start >= CONNECT_SECONDS
    assert min(ends.measure(*NEAR, connections=CONNECTIONS).times) < NEAR_SECONDS
    assert emulation.observe(arena).problems() == []


def test_off_restores(arena: Cluster, ends: Ends) -> None:
    """No rule remains and no datagram is lost, and a second `off` has nothing to do."""
    emulation.cut(arena)
    assert "pg3" in emulation.off(arena)
    assert emulation.off(arena) == []
    image = namespace.image(arena.topology)
    rules = namespace.run(namespace.owner(arena.topology, "pg3"), image, "nft", "list", "ruleset")

    assert "citadelle_wan" not in rules
    assert "mangle" not in rules
    assert ends.measure(*FAR[0], datagrams=DATAGRAMS).arrived == DATAGRAMS


def test_off_after_a_crash(arena: Cluster, ends: Ends) -> None:
    """A command killed before it adds its rules leaves a container, which `off` must remove."""
    delay_line.start_container(arena, "pg3", SLOW)

    assert emulation.off(arena) == ["pg3"]
    assert delay_line.nodes(arena) == set()
