"""A node's volumes are not replaced while anything may write to them."""

import shutil
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from citadelle.apply.nodes import disk_moves
from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff.disk_volumes import ENGINE, FORMER, Store
from tests.several import SEVERAL
from tests.unit.fake_engines import Engines, read, with_machines, write

SERVER, DISK = "srv2", "/srv/disk"
ROWS, LATER = {"pgdata/table": "rows"}, {"pgdata/table": "more rows"}


@pytest.fixture
def running(certified_cluster, tmp_path, monkeypatch):
    """Return a function that runs pg2, whose data or WAL machines.yml puts on DISK."""

    def start(part, place=ENGINE):
        text = SEVERAL.replace("{priority: 90}", f"{{priority: 90, disks: {{{part}: {DISK}}}}}")
        engines = Engines(with_machines(certified_cluster, text), tmp_path / "servers", monkeypatch)
        engines.mount(SERVER, DISK)
        engines.add_volume(SERVER, "data-pg2", ROWS, place)
        engines.add_container(SERVER, "pg2", "data-pg2")

        def copy(_store, _order, volumes, _report):
            source, target = (engines.folder(SERVER, volume) for volume in volumes)
            shutil.copytree(source, target, dirs_exist_ok=True)

        monkeypatch.setattr(Store, "work", copy)
        return engines

    return start


def test_node_that_restarts_during_its_copy_keeps_its_volume_and_its_new_rows(running):
    engines = running("data")
    store, key = engines.store(SERVER), (SERVER, "citadelle-pg2")
    copy = Store.work

    def copy_then_restart(*arguments):
        copy(*arguments)
        started = datetime.now(UTC)
        engines.containers[key] = replace(
            engines.containers[key], status="running", started=started
        )
        write(engines.folder(SERVER, "data-pg2"), LATER)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Store, "work", copy_then_restart)
        with pytest.raises(CitadelleError, match="pg2 a été relancé pendant la copie"):
            disk_moves.move(engines.cluster, "pg2", print)

    assert engines.files(SERVER) == {"data-pg2": LATER, "copie-data-pg2": ROWS}
    assert (store.locations()["data-pg2"], engines.running(SERVER)) == (ENGINE, {"pg2"})

    disk_moves.move(engines.cluster, "pg2", print)
    (former,) = [volume for volume in store.locations() if volume.startswith(FORMER)]
    assert engines.files(SERVER) == {"data-pg2": LATER, former: LATER}
    assert store.locations()["data-pg2"] == DISK


@pytest.mark.parametrize("part", ["data", "wal"])
def test_nothing_moves_while_a_foreign_container_uses_the_data(running, part):
    """A move of the WAL also changes the data volume, which links to it."""
    engines = running(part)
    engines.add_container(SERVER, "inspection", "data-pg2", lasting=False)

    with pytest.raises(CitadelleError, match="data-pg2 sert à citadelle-inspection"):
        disk_moves.move(engines.cluster, "pg2", print)

    assert engines.files(SERVER) == {"data-pg2": ROWS}
    assert engines.running(SERVER) == {"pg2", "inspection"}


def test_empty_disk_is_not_accepted_for_a_node_that_still_runs_on_the_former_one(running):
    """A container keeps its mount when the host mounts another disk in its place."""
    engines = running("data", DISK)
    disk = engines.mount(SERVER, DISK)
    former = disk.rename(disk.with_name("former"))
    engines.mount(SERVER, DISK)
    volumes = dict(engines.volumes)

    with pytest.raises(CitadelleError, match="pg2 est en marche"):
        disk_moves.accept(engines.cluster, "pg2", print)

    assert (engines.running(SERVER), engines.volumes) == ({"pg2"}, volumes)
    assert [*disk.iterdir()] == []
    assert read(former) == {"citadelle/data-pg2/pgdata/table": "rows"}
