"""Removing a node, a cluster or what a move has left deletes those volumes, and no others."""

from dataclasses import replace

import pytest

from citadelle import pki
from citadelle.apply.components import teardown
from citadelle.apply.nodes import disk_moves
from citadelle.apply.procedures import leave
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import labels
from citadelle.clients.oneoff.disk_volumes import ENGINE
from citadelle.deploy.migration import mislabelled
from citadelle.observe.operations import upgrade_state
from tests.unit.fake_engines import Engines, read, with_machines, write

SERVER, DISK = "srv2", "/srv/data"
ROWS = {"pgdata/table": "rows"}
FORMER = "ancien-20260101-000000-data-pg2"


@pytest.fixture
def engines(certified_cluster, tmp_path, monkeypatch):
    return Engines(with_machines(certified_cluster), tmp_path / "servers", monkeypatch)


@pytest.fixture
def disk(engines):
    return engines.mount(SERVER, DISK)


def record_switch(engines, target, former=""):
    """Leave the marker of a move that was killed once its copy of data-pg2 was verified."""
    marks = labels(engines.cluster, former=former, move="2026-01-01T00:00:00", target=target)
    engines.store(SERVER).create("bascule-data-pg2", ENGINE, marks)


def test_forget_deletes_what_moves_have_left_and_nothing_beside_it(engines, disk):
    engines.add_volume(SERVER, "data-pg2", ROWS, DISK)
    engines.add_volume(SERVER, FORMER, {"pgdata/table": "old rows"}, DISK)
    engines.add_volume("srv3", "copie-backup-backup1", {"backup.info": "half copied"})
    # This name begins like that of a copy.
    engines.add_volume("srv3", "copies-backup1", {"state": "sent"})

    disk_moves.forget(engines.cluster)

    assert engines.files(SERVER) == {"data-pg2": ROWS}
    assert read(disk) == {"citadelle/data-pg2/pgdata/table": "rows"}
    assert engines.files("srv3") == {"copies-backup1": {"state": "sent"}}


def test_forget_is_refused_while_a_copy_waits_to_replace_its_volume(engines, disk):
    """The node has no volume at that point: its data are only in the leftovers."""
    engines.add_volume(SERVER, FORMER, ROWS)
    engines.add_volume(SERVER, "copie-data-pg2", ROWS, DISK)
    record_switch(engines, DISK, FORMER)
    before = engines.files(SERVER)

    with pytest.raises(CitadelleError, match="data-pg2 est inachevé"):
        disk_moves.forget(engines.cluster)

    assert engines.files(SERVER) == before


def test_files_on_a_disk_are_not_erased_while_a_container_uses_them(engines, disk):
    """The engine would refuse to remove the volume, but only after the files have gone."""
    engines.add_volume(SERVER, FORMER, ROWS, DISK)
    engines.add_container(SERVER, "inspection", FORMER, lasting=False)

    with pytest.raises(CitadelleError, match="sert encore à citadelle-inspection"):
        disk_moves.forget(engines.cluster)

    assert engines.files(SERVER) == {FORMER: ROWS}


def test_resumed_move_keeps_the_original_until_the_disk_of_the_copy_is_back(engines, disk):
    engines.add_volume(SERVER, "data-pg2", ROWS)
    engines.add_volume(SERVER, FORMER, {})
    engines.add_volume(SERVER, "copie-data-pg2", ROWS, DISK)
    record_switch(engines, DISK, FORMER)
    engines.unmount(SERVER, DISK)

    with pytest.raises(CitadelleError, match="n'est plus monté"):
        disk_moves.resume(engines.cluster, Steps())
    assert engines.files(SERVER)["data-pg2"] == ROWS

    engines.mount(SERVER, DISK)
    disk_moves.resume(engines.cluster, Steps())
    assert engines.files(SERVER) == {"data-pg2": ROWS, FORMER: ROWS}
    assert engines.store(SERVER).locations()["data-pg2"] == DISK


def test_resumed_move_uses_the_copy_when_the_former_disk_has_died(engines, disk):
    engines.add_volume(SERVER, "data-pg2", ROWS, DISK)
    engines.add_volume(SERVER, FORMER, {}, DISK)
    engines.add_volume(SERVER, "copie-data-pg2", ROWS)
    record_switch(engines, ENGINE, FORMER)
    engines.unmount(SERVER, DISK, dead=True)

    disk_moves.resume(engines.cluster, Steps())

    assert engines.files(SERVER)["data-pg2"] == ROWS
    assert read(engines.mount(SERVER, DISK)) == {"citadelle/data-pg2/pgdata/table": "rows"}


@pytest.mark.parametrize(("target", "kept"), [(DISK, {"pgdata/table": "ro"}), (ENGINE, {})])
def test_interrupted_copy_is_deleted_only_if_it_was_for_another_disk(engines, disk, target, kept):
    engines.add_volume(SERVER, "data-pg2", ROWS)
    engines.add_volume(SERVER, "copie-data-pg2", {"pgdata/table": "ro"}, DISK)

    disk_moves.add_copy(engines.cluster, engines.store(SERVER), "data-pg2", target)

    assert engines.files(SERVER) == {"data-pg2": ROWS, "copie-data-pg2": kept}
    assert len(read(disk)) == len(kept)


def test_destroy_spares_a_neighbour_on_the_same_disk_and_names_a_missing_disk(
    engines, disk, capsys
):
    engines.mount(SERVER, "/srv/wal")
    engines.add_volume(SERVER, "data-pg2", ROWS, DISK)
    engines.add_volume(SERVER, "wal-pg2", {"segment": "WAL"}, "/srv/wal")
    engines.unmount(SERVER, "/srv/wal")
    write(disk, {"citadelle2/data-pg2/table": "theirs", "citadelle/notes": "the operator's"})
    cluster = engines.cluster

    teardown.destroy(cluster.name, pki.fingerprint(cluster.home), cluster.topology.machines)

    assert engines.files(SERVER) == {}
    assert read(disk) == {
        "citadelle2/data-pg2/table": "theirs",
        "citadelle/notes": "the operator's",
    }
    assert "/srv/wal/citadelle/wal-pg2 (srv2) est hors d'atteinte" in capsys.readouterr().out


def test_removed_node_takes_its_leftovers_and_not_those_of_its_neighbour(
    engines, disk, monkeypatch
):
    monkeypatch.setattr(leave.containers, "inspected", lambda _cluster: {})
    for node in ("pg2", "pg4"):
        engines.add_volume(SERVER, f"data-{node}", ROWS, DISK)
        engines.add_volume(SERVER, f"conf-{node}", {"server.key": "secret"})
        engines.add_volume(SERVER, FORMER.replace("pg2", node), ROWS)

    leave._delete(leave._with_node(engines.cluster, "pg4"), "pg4", print)

    assert engines.files(SERVER).keys() == {"data-pg2", "conf-pg2", FORMER}
    assert read(disk) == {"citadelle/data-pg2/pgdata/table": "rows"}


def test_node_that_keeps_the_data_for_a_rollback_is_not_removed(engines, monkeypatch):
    change = upgrade_state.Change("17", "18", "pg1", "pg4", "2026-01-01", upgrade_state.Stage.KEPT)
    monkeypatch.setattr(upgrade_state, "load", lambda _home: change)
    monkeypatch.setattr(leave.containers, "inspected", lambda _: {"pg4": engine.Container("pg4")})
    monkeypatch.setattr(leave.containers, "health", lambda _cluster: {"pg4": "exited"})
    monkeypatch.setattr(leave.operations, "check", lambda *_: None)
    monkeypatch.setattr(leave.pki, "ensure", lambda _cluster: None)
    monkeypatch.setattr(leave.executor, "prepare", lambda *_, **__: None)
    monkeypatch.setattr(leave.executor, "require_rolling", lambda _plan: None)
    engines.add_volume(SERVER, "data-pg4", {"avant-version/PG_VERSION": "17"})

    with pytest.raises(CitadelleError, match="pg4 garde les données de PostgreSQL 17"):
        leave.remove(engines.cluster, "pg4", lambda: pytest.fail("The removal was proposed."))

    assert engines.files(SERVER) == {"data-pg4": {"avant-version/PG_VERSION": "17"}}


def mislabel(objects, name):
    """Give a container or a volume of SERVER the authority of another folder."""
    found = objects[SERVER, name]
    objects[SERVER, name] = replace(found, labels={**found.labels, "ca": "another"})


@pytest.fixture
def stranger(engines, monkeypatch):
    """Run pg2, and a haproxy1 that has the cluster's name and another authority."""
    monkeypatch.setattr(engine.networks, "remove", lambda *_: None)
    engines.add_container(SERVER, "pg2")
    engines.add_container(SERVER, "haproxy1")
    mislabel(engines.containers, "citadelle-haproxy1")


def test_mislabelled_container_is_removed_without_any_volume_or_neighbour(engines, stranger):
    engines.add_volume(SERVER, "data-pg2", ROWS)

    mislabelled.remove(engines.cluster, Steps())

    assert [*engines.containers] == [(SERVER, "citadelle-pg2")]
    assert (engines.running(SERVER), engines.files(SERVER)) == ({"pg2"}, {"data-pg2": ROWS})


@pytest.mark.parametrize(
    ("ours", "theirs"), [(["data-pg2"], ["conf-haproxy1"]), ([], ["conf-haproxy1"]), ([], [])]
)
def test_container_that_may_belong_to_a_cluster_of_the_same_name_keeps_running(
    engines, stranger, ours, theirs
):
    for volume in (*ours, *theirs):
        engines.add_volume(SERVER, volume, ROWS)
    for volume in theirs:
        mislabel(engines.volumes, f"citadelle_{volume}")

    mislabelled.remove(engines.cluster, Steps())

    assert engines.running(SERVER) == {"pg2", "haproxy1"}
