"""Test the timers of docs/contributing/failover.md against the configurations, and its sums."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable
from io import StringIO

import pytest
from dotenv import dotenv_values
from failover.agent import POLL_SECONDS
from failover.others import ANSWER_SECONDS

from citadelle.base.workspace import ROOT
from citadelle.deploy import compose, render
from citadelle.lab.faults.catalogue import named
from citadelle.lab.faults.catalogue.pressure import STOP_SECONDS
from citadelle.model import env
from citadelle.model.env import env_file, env_lines
from citadelle.model.topology import Topology, inventory
from citadelle.model.topology.roles import Role
from tests.laboratory import CONTAINERS
from tests.unit.test_docs import table

PAGE = ROOT / "docs" / "contributing" / "failover.md"


def _cluster() -> Topology:
    """Return the cluster of the two examples."""
    text = env.fill_example(env.EXAMPLE.read_text(encoding="utf-8"), {})
    values = dotenv_values(stream=StringIO(text), interpolate=False)
    del values[env_lines.FORMAT_VARIABLE]
    found = env_file.parse({name: value or "" for name, value in values.items()})
    return Topology(found, inventory.parse(env.MACHINES.read_text(encoding="utf-8")))


TOPOLOGY = _cluster()
COMPOSE = compose.file(TOPOLOGY, defaultdict(str))


def _file(role: Role, name: str) -> str:
    container = next(c for c in CONTAINERS if c.role is role)
    return render.files(TOPOLOGY, container, "0" * 64)[name]


def _value(text: str, pattern: str) -> str:
    found = set(re.findall(pattern, text, re.M))
    assert len(found) == 1, (pattern, found)
    return str(found.pop())


# A timer of HAProxy is on its own line or on the `default-server check` line.
CHECKS = r"^ +(?:default-server check .*)?\b{} (\d+)(?:m?s)?\b"
# These functions read a timer from the configuration of each component.
SPELLED: dict[str, Callable[[str], str]] = {
    "etcd": lambda name: _value(_file(Role.ETCD, "etcd.yml"), rf"^{name}: (\d+)$"),
    "Patroni": lambda name: _value(render.dynamic_configuration(TOPOLOGY), rf"^{name}: (\d+)$"),
    "PostgreSQL": lambda name: _value(_file(Role.PG, "patroni.yml"), rf"^ +{name}: (\d+)s$"),
    "HAProxy": lambda name: _value(_file(Role.HAPROXY, "haproxy.cfg"), CHECKS.format(name)),
    "PgBouncer": lambda name: _value(
        _file(Role.PGBOUNCER, "pgbouncer.ini"), rf"^{name} = ([\d.]+)$"
    ),
    "kernel": lambda name: _value(COMPOSE, rf"net\.\w+\.{name}: (\d+)"),
}
TIMERS = [
    (
        name.strip("`"),
        value.split(" ")[0],
        value.split(" ")[1],
        place.split(" ")[0],
    )
    for name, value, place, _ in table(PAGE, "Timeouts")
]


@pytest.mark.parametrize(("name", "value", "unit", "place"), TIMERS)
def test_timer_is_the_configuration_s(name: str, value: str, unit: str, place: str) -> None:
    """The page uses each component's unit, but HAProxy may write milliseconds as seconds."""
    said = SPELLED[place](name)
    whole_seconds = (place, unit) == ("HAProxy", "ms")
    expected = {value, str(int(value) // 1000)} if whole_seconds else {value}

    assert said in expected


def seconds(name: str, place: str) -> float:
    """Return a timer of the page in seconds."""
    value, unit = next((v, u) for n, v, u, p in TIMERS if (n, p) == (name, place))
    return float(value) / (1000 if unit == "ms" else 1)


TTL, LOOP, SILENCE = (seconds(n, "Patroni") for n in ("ttl", "loop_wait", "succession_seconds"))
UNREACHABLE = seconds("silent_machine_seconds", "Patroni")
ELECTION = seconds("election-timeout", "etcd")
# These are the shortest and longest detection times, keyed by the page's text after the colon.
DETECTION = {
    "Patroni sees the failure at its next cycle": (0.0, LOOP),
    "nothing listens on the primary": (SILENCE / 2, SILENCE / 2 + POLL_SECONDS),
    "its machine does not answer": (UNREACHABLE, UNREACHABLE + POLL_SECONDS),
    # The lease was renewed up to one loop before the failure.
    "its lease has not been renewed for the long delay": (5 * SILENCE - LOOP, 5 * SILENCE),
    # An etcd member waits one to two election timeouts, by which time SILENCE has elapsed.
    "etcd must first elect a leader": (ELECTION, 2 * ELECTION),
}
ROWS = [
    (fault, *row[1:])
    for row in table(PAGE, "The sum for each fault")
    for fault in row[0].split(", ")
]


def test_primary_outlasts_an_election_of_etcd():
    """Patroni splits retry_timeout among the members, and loses the dead leader's share."""
    members = len(TOPOLOGY.etcd)

    assert seconds("retry_timeout", "Patroni") * (members - 1) / members > 2 * ELECTION


def interval(cell: str) -> tuple[float, float]:
    """Read "0.3 to 1.5", or a single number."""
    numbers = [float(text) for text in re.findall(r"\d+(?:\.\d+)?", cell)]
    return numbers[0], numbers[-1]


every_row = pytest.mark.parametrize("row", ROWS, ids=lambda row: str(row[0]))


@every_row
def test_total_is_the_sum_of_its_terms(row: tuple[str, ...]) -> None:
    """The bounds of the total are the sums of the terms' lower and upper bounds."""
    terms = [interval(cell.partition(": ")[0]) for cell in row[1:5]]
    total = tuple(round(sum(ends), 1) for ends in zip(*terms, strict=True))

    assert interval(row[5]) == total


@every_row
def test_terms_are_those_of_the_timers(row: tuple[str, ...]) -> None:
    """A change to a timer must also be made in the page's sums."""
    span, _, words = row[1].partition(": ")

    assert interval(span) == DETECTION[words]
    assert interval(row[3]) == (0.0, seconds("downinter", "HAProxy"))
    assert interval(row[4]) == (0.0, seconds("server_login_retry", "PgBouncer"))


@every_row
def test_fault_exists_and_its_target_is_possible(row: tuple[str, ...]) -> None:
    """The fault's target must be at least the midpoint of the range that the timers give."""
    (fault,) = named(row[0].strip("`"))
    low, high = interval(row[5])

    assert fault.max_gap_seconds is not None
    assert (low + high) / 2 <= fault.held(None, TOPOLOGY).max_gap_seconds


def test_short_freeze_does_not_trigger_a_failover() -> None:
    """A primary that freezes for 1.5 seconds has time to answer before it is declared dead."""
    assert STOP_SECONDS + ANSWER_SECONDS <= SILENCE


def test_nobody_waits_for_the_lease() -> None:
    """The slowest failover takes less than the time that is left on the lease."""
    assert max(interval(row[5])[1] for row in ROWS) < TTL - LOOP
