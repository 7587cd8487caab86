"""Test that what `invoke tune` proposes fits the machines, and is always a valid ``.env``."""

from __future__ import annotations

import random

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.settings import tuning
from citadelle.model.topology import Topology, sizing
from citadelle.model.topology.sizing import Size
from tests.unit import factory

LARGE = Size(memory_mb=28 * 1024, processors=16, disk_mb=500 * 1024)
OTHERS = ("", "timezone=Europe/Paris; app.a='l''été; 1'", "max_locks_per_transaction=1024")
OTHERS += ("max_worker_processes=64; work_mem=1GB", "max_prepared_transactions=500")


def changes(topology: Topology, size: Size) -> dict[str, str]:
    """Return the variables that `invoke tune` would write."""
    proposed = sizing.propose(topology, size)
    return sizing.variables(proposed, sizing.compared(topology.settings, proposed))


def test_dedicated_machine_is_used() -> None:
    """The buffers get a quarter of the memory, and each processor gets a worker."""
    found = changes(factory.topology(), LARGE)

    assert (found["PG_MEMORY_MB"], found["PG_SHARED_BUFFERS_MB"]) == ("28672", "7168")
    assert {"max_parallel_workers=16", "max_wal_size=16GB"} < {*found["PG_SETTINGS"].split("; ")}


def test_nodes_share_their_machine() -> None:
    """Room is left for the system, the other nodes and the backup repository."""
    topology = factory.topology()
    found = sizing.share(topology, {topology.machines[0]: Size(64 * 1024, 12, 400_000)}, {})

    assert (found.processors, found.disk_mb) == (4, 100_000)
    assert 16 * 1024 < found.memory_mb < 64 * 1024 * 0.9 / 3


@pytest.mark.parametrize(
    ("disks", "expected"),
    [
        ({"pg1": {"wal": "/srv/a"}}, ("10GB", "20GB")),
        ({"pg1": {"wal": "/srv/a"}, "pg2": {"wal": "/srv/a"}}, ("5GB", "10GB")),
        ({"pg1": {"data": "/srv/a"}}, ("2GB", "5GB")),
        ({"pg1": {"wal": "/srv/a"}, "backup1": {"repository": "/srv/a"}}, ("1GB", "2GB")),
    ],
)
def test_wal_is_sized_from_the_disk_that_holds_it(disks, expected) -> None:
    """That disk has 50 GiB, while the engine's has 4 TiB."""
    topology = factory.topology(**{node: {"disks": own} for node, own in disks.items()})
    sizes = {topology.machines[0]: Size(64 * 1024, 12, 4 << 20)}
    share = sizing.share(topology, sizes, dict.fromkeys({*disks} - {"backup1"}, 50 * 1024))
    found = sizing.DEFAULTS | dict(sizing.propose(topology, share).pg_settings)

    assert (found["max_wal_size"], found["max_slot_wal_keep_size"]) == expected


def random_variables(chance: random.Random) -> dict[str, str]:
    """Return variables that are valid together."""
    while True:
        pool = chance.choice([4, 12, 40, 300, 1000])
        given = {
            "PG_MAX_CONNECTIONS": chance.choice([50, 300, 2500, 4990, 5000]),
            "PG_MEMORY_MB": chance.choice([1024, 3072, 100_000]),
            "PGBOUNCER_POOL_SIZE": pool,
            "PGBOUNCER_SESSIONS": chance.randrange(1, pool),
            "HAPROXY_CLIENTS_PER_ADDRESS": chance.choice([0, 0, 100]),
            "HAPROXY_RO_PRIMARY": chance.choice(["jamais", "secours"]),
            "EXTRA_DATABASES": ",".join(f"base{n}" for n in range(chance.choice([0, 1, 12]))),
            "PG_SETTINGS": chance.choice(OTHERS),
        }
        try:
            factory.topology(**given)
        except CitadelleError:
            continue
        return {name: str(value) for name, value in given.items()}


@pytest.mark.parametrize("seed", range(60))
@pytest.mark.lengthy
def test_proposal_is_valid_and_final(seed: int) -> None:
    """A second run proposes nothing more, and the operator's other settings are kept."""
    chance = random.Random(seed)  # noqa: S311  # a test's cases
    given = random_variables(chance)
    size = Size(*(int(2 ** chance.uniform(0, most)) for most in (23, 11, 27)))
    before = factory.topology(**given)
    after = factory.topology(**(given | changes(before, size)))
    kept = {pair for pair in before.settings.pg_settings if pair[0] not in sizing.WHY}

    assert changes(after, size) == {}
    assert kept <= {*after.settings.pg_settings}
    assert after.direct_connections >= before.direct_connections
    assert [*tuning.memory_warnings(after.settings)] == []


def test_large_wal_is_not_recycled():
    """A promotion deletes the recycled segments before it accepts a write."""
    topology = factory.topology()

    assert "wal_recycle=off" in changes(topology, LARGE)["PG_SETTINGS"]
    assert "wal_recycle" not in changes(topology, Size(28 * 1024, 16, 20 * 1024))["PG_SETTINGS"]


def test_recycling_is_never_turned_on_again():
    chosen = factory.topology(PG_SETTINGS="wal_recycle=off")

    assert "wal_recycle=off" in changes(chosen, Size(28 * 1024, 16, 20 * 1024))["PG_SETTINGS"]


@pytest.mark.parametrize(
    ("overrides", "seconds"),
    [
        ({}, 50),
        ({"PG_SETTINGS": "max_wal_size=16GB; wal_recycle=off"}, 260),
        ({"PG_SETTINGS": "max_wal_size=16GB; wal_recycle=False"}, 260),
        ({"REMOTE_REPLICATION": "secours"}, 0),
        ({"pg4": {"datacenter": "dc1", "rack": "d", "priority": 80}}, 0),
        ({"pg4": {"datacenter": "dc2", "rack": "d", "priority": 5}}, 50),
    ],
)
def test_rejoin_is_awaited_only_when_no_other_standby_can_be_synchronous(overrides, seconds):
    topology = factory.topology(**overrides)

    assert sizing.rejoin_seconds(topology, topology.settings) == seconds
