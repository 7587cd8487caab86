"""Test which changes are refused because a disk or an engine is too small for them."""

from dataclasses import replace

import pytest

from citadelle.apply.plan import engine_limits, wal_room
from citadelle.apply.state.observed import Server, Setting
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff import disk_volumes, prune_guard
from citadelle.deploy.disk_checks import Move
from citadelle.machines import disk_space
from tests.unit import factory
from tests.unit.apply._model import Model, wanted

MIB_PER_GIB = 1024
OWN = {"pg1": {"disks": {"wal": "/srv/wal"}}}
LARGE = "max_wal_size=16GB; max_slot_wal_keep_size=100GB"


@pytest.fixture(autouse=True)
def _disks(monkeypatch):
    """The engine has 1 TiB, half of it free; any other disk has 50 GiB."""

    def measure(_machine, path):
        size, free = (1024, 512) if path == "/engine" else (50, 49)
        return disk_space.Space(path, size * MIB_PER_GIB, free * MIB_PER_GIB, mounted=True)

    monkeypatch.setattr(engine.system, "storage", lambda _: "/engine")
    monkeypatch.setattr(disk_space, "measure", measure)


def running(home, most=MIB_PER_GIB, slot=2 * MIB_PER_GIB):
    """Return a cluster that runs with these limits, and 1 GiB of WAL on each node."""
    raw = {"max_wal_size": most, "max_slot_wal_keep_size": slot, "wal_keep_size": 256}
    raw["archive_command"] = "/backup/pgbackrest-push 0 1024 %p"
    server = Server({}, {name: Setting("", str(value)) for name, value in raw.items()}, MIB_PER_GIB)
    seen = Model(wanted(home)).observe()
    return replace(seen, servers=dict.fromkeys(seen.servers, server))


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"PG_SETTINGS": LARGE, **OWN}, "de pg1 peut .* /srv/wal .* max_slot_wal_keep_size"),
        ({"PG_SETTINGS": "wal_keep_size=49153MB; max_wal_size=2GB", **OWN}, "plus wal_keep_size"),
        ({"BACKUP_QUEUE_MB": "60000", **OWN}, "plus BACKUP_QUEUE_MB"),
        ({"PG_SETTINGS": LARGE, "pg2": {"disks": {"data": "/srv/a"}}}, "de pg2 peut .* /srv/a"),
        ({"PG_SETTINGS": "max_wal_size=200GB"}, "de pg1, pg2, pg3 peut .* /engine"),
    ],
)
def test_wal_that_cannot_fit_is_refused(certified_cluster, change, why):
    """The free space of a disk must hold the WAL of all the nodes on that disk."""
    with pytest.raises(CitadelleError, match=why):
        wal_room.check(
            factory.cluster(certified_cluster.home, **change), running(certified_cluster.home)
        )


def _unreadable(_machine, path):
    raise CitadelleError(f"{path} est absent ou illisible.")


def test_disk_that_cannot_be_measured_draws_a_warning(certified_cluster, monkeypatch):
    """Silence would mean that the WAL fits."""
    monkeypatch.setattr(disk_space, "measure", _unreadable)
    cluster = factory.cluster(certified_cluster.home, **OWN)

    own, shared = wal_room.check(cluster, running(certified_cluster.home))

    assert "WAL de pg1 n'a pas pu être vérifiée : /srv/wal est absent" in own
    assert "WAL de pg2, pg3 n'a pas pu être vérifiée : /engine est absent" in shared


def test_missing_disk_of_a_stopped_node_is_left_to_the_disk_checks(certified_cluster, monkeypatch):
    monkeypatch.setattr(disk_space, "measure", _unreadable)
    cluster = factory.cluster(certified_cluster.home, **OWN)
    stopped = replace(running(certified_cluster.home), servers={})

    (warning,) = wal_room.check(cluster, stopped)

    assert "pg1" not in warning


def test_wal_already_there_counts_as_room(certified_cluster):
    """These limits fill the disk exactly."""
    cluster = factory.cluster(certified_cluster.home, PG_SETTINGS="max_wal_size=48GB", **OWN)

    assert wal_room.check(cluster, running(certified_cluster.home)) == []


@pytest.mark.parametrize(
    "slot", [100 * MIB_PER_GIB, 200 * MIB_PER_GIB, -1], ids=["same", "lower", "unlimited"]
)
def test_values_in_force_are_a_warning_until_the_wal_moves(certified_cluster, slot):
    """Such a cluster can still be changed and upgraded."""
    cluster = factory.cluster(certified_cluster.home, PG_SETTINGS=LARGE, **OWN)
    seen = running(certified_cluster.home, 16 * MIB_PER_GIB, slot)

    (warning,) = wal_room.check(cluster, seen)
    assert "invoke tune" in warning
    with pytest.raises(CitadelleError, match="Rien n'a été touché"):
        wal_room.check(cluster, replace(seen, moves=(Move("wal-pg1", "", "/srv/wal"),)))


def test_stopped_cluster_starts_but_a_new_one_does_not(certified_cluster, monkeypatch):
    """Only its volumes distinguish a stopped cluster from a new one."""
    cluster, volumes = (
        factory.cluster(certified_cluster.home, PG_SETTINGS=LARGE, **OWN),
        {"data-pg2": ""},
    )
    seen = replace(running(certified_cluster.home), servers={}, containers={})
    monkeypatch.setattr(disk_volumes.Store, "locations", lambda _: volumes)

    assert len(wal_room.check(cluster, seen)) == 1
    volumes.clear()
    with pytest.raises(CitadelleError, match="/srv/wal"):
        wal_room.check(cluster, seen)


def test_only_the_containers_over_the_engines_limit_are_refused(certified_cluster, monkeypatch):
    """With 2,038 connections HAProxy fits in 20,000 open files, and the gateway does not."""
    monkeypatch.setattr(prune_guard, "pod_image", lambda *_: "pod")
    monkeypatch.setattr(
        engine_limits, "granted", lambda _, limit=20000: limit if limit <= 20000 else 0
    )
    goal = wanted(certified_cluster.home, PG_MAX_CONNECTIONS="2038", PG_MEMORY_MB="16384")

    with pytest.raises(CitadelleError, match=r"^pg1-gw, pg2-gw, pg3-gw : ") as refusal:
        engine_limits.check(goal, Model(wanted(certified_cluster.home)).observe())
    assert "haproxy" not in str(refusal.value)
    assert "Baissez PG_MAX_CONNECTIONS" in str(refusal.value)
    assert "LimitNOFILE=" in str(refusal.value)
    engine_limits.check(goal, Model(goal).observe())  # containers that already run are left alone
