"""Test that adding and removing a PostgreSQL node under load restarts only the balancers."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import inventory
from tests.resilience._clients import Seen, served_during

NEW = "pg4"
PLACE = {"datacenter": "dc1", "rack": "b", "priority": 80}
# A copy of the data, two load balancers replaced.
UP_SECONDS = 400

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@dataclass(frozen=True)
class Change:
    """A command under load, and the containers of before that it replaced or restarted."""

    seen: Seen
    touched: set[str]


def starts(cluster: Cluster) -> dict[str, str]:
    """Return when each container was started."""
    found = containers.inspected(cluster)
    return {name: str(container.started) for name, container in found.items()}


def change(arena: Cluster, line: dict[str, object] | None, *task: str) -> Change:
    """Give machines.yml the new node, or take it out, and run a command under load."""
    file = arena.home.machines
    file.write_text(inventory.fill_example(file.read_text(), {NEW: line}))
    before = starts(arena)
    seen = served_during(arena, UP_SECONDS, *task)
    after = starts(arena)
    return Change(seen, {name for name in before if after.get(name) != before[name]})


@pytest.fixture(scope="module")
def joined(arena: Cluster) -> Change:
    """One line more, and the two ordinary commands."""
    return change(arena, PLACE, "certs", "up")


@pytest.fixture(scope="module")
def left(arena: Cluster, joined: Change) -> Change:
    """The line taken out again."""
    assert joined.seen.done.returncode == 0
    return change(arena, None, "node.remove", NEW, "--yes")


@pytest.mark.parametrize("moment", ["joined", "left"])
def test_clients_see_no_error(request: pytest.FixtureRequest, moment: str) -> None:
    """Neither who writes nor who reads through the poolers; and nothing is lost."""
    seen: Seen = request.getfixturevalue(moment).seen

    assert seen.done.returncode == 0, seen.done.stdout + seen.done.stderr
    assert (seen.writers.errors, seen.readers.errors) == ((), ())
    assert (seen.writers.verdict.lost, seen.writers.verdict.phantom) == (0, 0)


def test_only_balancers_are_replaced(joined: Change, arena: Cluster) -> None:
    """PostgreSQL and etcd go on, as do the poolers."""
    told = (*arena.topology.backup, *arena.topology.watch)  # their files name each PostgreSQL

    assert {name for name in joined.touched if not name.startswith(told)} == {*arena.haproxy}


def test_nothing_is_left_of_it(left: Change, arena: Cluster) -> None:
    """No container, no data, no member."""
    kinds = ("container", "volume")
    found = [name for kind in kinds for name in engine.names(kind, cluster=arena.name)]

    assert left.touched >= {*arena.haproxy}
    assert [name for name in found if NEW in name] == []
    assert NEW not in [member.name for member in Patroni(arena).members()]
