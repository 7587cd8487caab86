"""Test that adding and removing a PostgreSQL node under load restarts only the balancers."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

import pytest

from citadelle.clients import engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import inventory
from tests.probes import trail
from tests.resilience._clients import Seen, served_during

NEW = "pg4"
PLACE = {"datacenter": "dc1", "rack": "b", "priority": 80}
# The new node's audit trail records this statement of the superuser.
AUDITED = "SELECT 4711 AS audited_before_removal"
STARTED = datetime.now(UTC)
# This allows for copying the data and replacing two load balancers.
UP_SECONDS = 400

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@dataclass(frozen=True)
class Change:
    """A command run under load, and the existing containers that it replaced or restarted."""

    seen: Seen
    touched: set[str]


def starts(cluster: Cluster) -> dict[str, str]:
    """Return when each container was started."""
    found = containers.inspected(cluster)
    return {name: str(container.started) for name, container in found.items()}


def change(arena: Cluster, line: dict[str, object] | None, *task: str) -> Change:
    """Add the new node to machines.yml or remove it, and run a command under load."""
    file = arena.home.machines
    file.write_text(inventory.fill_example(file.read_text(), {NEW: line}))
    before = starts(arena)
    seen = served_during(arena, UP_SECONDS, *task)
    after = starts(arena)
    return Change(seen, {name for name in before if after.get(name) != before[name]})


@pytest.fixture(scope="module")
def joined(arena: Cluster) -> Change:
    """The result of adding the node to machines.yml and running `certs up`."""
    return change(arena, PLACE, "certs", "up")


@pytest.fixture(scope="module")
def left(arena: Cluster, joined: Change) -> Change:
    """The result of removing the node from machines.yml and running `node.remove`."""
    assert joined.seen.done.returncode == 0
    postgres.run_sql(Cluster.load(arena.home).topology, NEW, f"{AUDITED};")
    return change(arena, None, "node.remove", NEW, "--yes")


@pytest.mark.parametrize("moment", ["joined", "left"])
def test_clients_see_no_error(request: pytest.FixtureRequest, moment: str) -> None:
    """Pooled writers and readers get no error, and no write is lost."""
    seen: Seen = request.getfixturevalue(moment).seen

    assert seen.done.returncode == 0, seen.done.stdout + seen.done.stderr
    assert (seen.writers.errors, seen.readers.errors) == ((), ())
    assert (seen.writers.verdict.lost, seen.writers.verdict.phantom) == (0, 0)


def test_only_balancers_are_replaced(joined: Change, arena: Cluster) -> None:
    """PostgreSQL, etcd and the poolers keep running."""
    told = (*arena.topology.backup, *arena.topology.watch)  # their files name each PostgreSQL

    assert {name for name in joined.touched if not name.startswith(told)} == {*arena.haproxy}


def test_removed_node_leaves_no_container_volume_or_member(left: Change, arena: Cluster) -> None:
    kinds = ("container", "volume")
    found = [name for kind in kinds for name in engine.names(kind, cluster=arena.name)]

    assert left.touched >= {*arena.haproxy}
    assert [name for name in found if NEW in name] == []
    assert NEW not in [member.name for member in Patroni(arena).members()]


@pytest.mark.usefixtures("left")
def test_trail_of_the_removed_node_is_still_found(arena: Cluster) -> None:
    found = [event.node for event in trail.events(arena, STARTED) if AUDITED in event.text]

    assert found == [NEW]
