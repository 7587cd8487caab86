"""The WAL that survives a node's data is set aside before the node starts empty.

PostgreSQL's next start deletes whatever its WAL volume holds for data that are gone.
"""

import shutil
from functools import partial

import pytest

from citadelle.apply.nodes import disk_moves
from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import disk_checks
from tests.several import SEVERAL
from tests.unit.fake_engines import Engines, with_machines, write

SERVER, DATA_DISK, WAL_DISK = "srv2", "/srv/data", "/srv/wal"
ROWS = {"pgdata/table": "rows"}
WAL = {"0123abcd/000000010000000000000007": "the last commits"}


@pytest.fixture
def site(certified_cluster, tmp_path, monkeypatch):
    """Return a function that gives pg2 a WAL disk, and its data this disk or the engine's."""

    def make(data_disk):
        disks = f"wal: {WAL_DISK}, data: {data_disk}" if data_disk else f"wal: {WAL_DISK}"
        text = SEVERAL.replace("pg2: {", f"pg2: {{disks: {{{disks}}}, ")
        engines = Engines(with_machines(certified_cluster, text), tmp_path / "servers", monkeypatch)
        engines.mount(SERVER, DATA_DISK)
        engines.mount(SERVER, WAL_DISK)
        engines.add_volume(SERVER, "data-pg2", ROWS, data_disk)
        engines.add_volume(SERVER, "wal-pg2", WAL, WAL_DISK)
        return engines

    return make


def forget(engines, *volumes):
    """Have the engine lose volumes; the files on a disk stay."""
    for volume in volumes:
        name = engines.store(SERVER).name(volume)
        del engines.volumes[SERVER, name]
        shutil.rmtree(engines.root / SERVER / "volumes" / name)


def accept(engines):
    """Run `disks.accept`, and return what it announces."""
    told = []
    disk_moves.accept(engines.cluster, "pg2", told.extend)
    return " ".join(told)


def assert_wal_is_aside(engines):
    files = engines.files(SERVER)
    former = [files[name] for name in disk_moves.leftovers(engines.store(SERVER)) if files[name]]
    assert (files["data-pg2"], files["wal-pg2"], former) == ({}, {}, [WAL])
    assert disk_checks.absent(engines.cluster) == {}


def test_wal_of_a_replaced_data_disk_is_kept_until_it_is_forgotten(site):
    engines = site(DATA_DISK)
    shutil.rmtree(engines.folder(SERVER, "data-pg2"))

    assert "wal-pg2 est mis de côté" in accept(engines)
    assert_wal_is_aside(engines)

    disk_moves.forget(engines.cluster)
    assert engines.files(SERVER) == {"data-pg2": {}, "wal-pg2": {}}


@pytest.mark.parametrize("lost", [["data-pg2"], ["data-pg2", "wal-pg2"]])
def test_wal_is_kept_when_the_data_were_in_the_engines_storage(site, lost):
    """`up` does not create an empty data volume by itself."""
    engines = site("")
    forget(engines, *lost)
    machine = engines.store(SERVER).machine

    with pytest.raises(CitadelleError, match=r"disks\.accept pg2"):
        disk_checks.check(engines.cluster)
    with pytest.raises(CitadelleError, match=r"disks\.accept pg2"):
        disk_checks.create(engines.cluster, machine, owned(engines.cluster, "volume", [machine]))
    announced = accept(engines)

    assert ("data-pg2 repart VIDE" in announced, "reprend" in announced) == (True, False)
    assert_wal_is_aside(engines)


def test_data_that_come_back_keep_their_wal(site):
    engines = site(DATA_DISK)
    forget(engines, "data-pg2", "wal-pg2")
    accept(engines)

    assert engines.files(SERVER) == {"data-pg2": ROWS, "wal-pg2": WAL}


def test_first_start_that_was_interrupted_between_two_volumes_goes_on(site):
    engines = site("")
    forget(engines, "data-pg2")
    shutil.rmtree(engines.folder(SERVER, "wal-pg2") / "0123abcd")

    disk_checks.check(engines.cluster)


def test_unmounted_wal_disk_is_not_taken_for_an_empty_one(site):
    """It would come back with its WAL beside empty data."""
    engines = site("")
    forget(engines, "data-pg2")
    engines.unmount(SERVER, WAL_DISK)

    with pytest.raises(CitadelleError, match=r"disks\.accept pg2"):
        disk_checks.check(engines.cluster)
    with pytest.raises(CitadelleError, match="aucun disque"):
        accept(engines)


def test_nothing_moves_without_the_confirmation(site):
    engines = site(DATA_DISK)
    shutil.rmtree(engines.folder(SERVER, "data-pg2"))

    def refuse(_lines):
        raise CitadelleError("Rien n'a été touché.")

    with pytest.raises(CitadelleError):
        disk_moves.accept(engines.cluster, "pg2", refuse)
    assert engines.files(SERVER) == {"data-pg2": {}, "wal-pg2": WAL}


def test_second_loss_keeps_the_wal_of_the_first(site):
    engines = site(DATA_DISK)
    for _ in range(2):
        write(engines.folder(SERVER, "wal-pg2"), WAL)
        shutil.rmtree(engines.folder(SERVER, "data-pg2"))
        accept(engines)

    assert [*engines.files(SERVER).values()].count(WAL) == 2


def test_wal_is_kept_wherever_the_command_is_killed(site):
    engines = site(DATA_DISK)
    shutil.rmtree(engines.folder(SERVER, "data-pg2"))

    for _ in engines.interruptions(partial(accept, engines)):
        accept(engines)
        assert_wal_is_aside(engines)
