"""Moving the repository to another server never loses a backup, whatever goes wrong."""

import shutil

import pytest

from citadelle.apply.nodes import disk_moves, node_moves
from citadelle.backup import former_repositories
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients.oneoff.confined import labels
from citadelle.clients.oneoff.disk_volumes import DEPARTURE, ENGINE, FORMER, Store
from citadelle.clients.oneoff.volume_transfer import Transfer
from citadelle.deploy import placement
from tests.several import SEVERAL
from tests.unit.fake_engines import Engines, read, with_machines

# machines.yml gives backup1 and watch1 to NEW.
OLD, NEW = "srv2", "srv3"
DISK = "/srv/depot"
ON_DISK = SEVERAL.replace("backup1: {}", f"backup1: {{disks: {{repository: {DISK}}}}}")
CONTAINERS = {"backup1-net", "backup1"}


def repository(segment, major=17):
    """Return the files of a repository whose WAL ends at this segment, by volume."""
    wal = f"main/{major}-1/0000000100000000/0000000100000000{segment:08X}-sum.zst"
    return {
        "archive-backup1": {wal: "WAL"},
        "copies-backup1": {"state": f"sent up to {segment}"},
        "backup-backup1": {"main/backup.info": f"backups up to {segment}"},
    }


EMPTY = {volume: {} for volume in repository(0)}


@pytest.fixture
def engines(certified_cluster, tmp_path, monkeypatch):
    return Engines(with_machines(certified_cluster), tmp_path / "servers", monkeypatch)


@pytest.fixture
def quick_copies(engines, monkeypatch):
    """Copy and measure without a process, for the tests that do it many times."""

    def copy(transfer, _report):
        source = engines.folder(transfer.source.machine.name, transfer.volume)
        target = engines.folder(transfer.target.machine.name, transfer.copy)
        shutil.copytree(source, target, dirs_exist_ok=True)

    def measure(store, volume):
        return len(read(engines.folder(store.machine.name, volume))), 1 << 30

    monkeypatch.setattr(Transfer, "catch_up", copy)
    monkeypatch.setattr(Transfer, "finish", copy)
    monkeypatch.setattr(Store, "measure", measure)
    monkeypatch.setattr(Store, "measure_disk", lambda *_: (0, 1 << 30))


def install(engines, server, volumes, disk=""):
    """Run backup1 on a server, with these files and its key."""
    for volume, files in volumes.items():
        engines.add_volume(server, volume, files, "" if volume == "copies-backup1" else disk)
    engines.add_volume(server, "conf-backup1-jobs", {"pgbackrest.conf": "the key"})
    engines.add_container(server, "backup1-net")
    engines.add_container(server, "backup1", *volumes, "conf-backup1-jobs")


def up(engines):
    """Do to the volumes what `invoke up` does."""
    disk_moves.resume(engines.cluster, Steps())
    node_moves.run(engines.cluster, Steps())


def in_service(engines, server):
    return {name: files for name, files in engines.files(server).items() if FORMER not in name}


def put_aside(engines, server):
    """Return the files that a server keeps until `disks.forget`, by their former volume."""
    volumes = engines.files(server).items()
    return {name.split("-", 3)[3]: files for name, files in volumes if name.startswith(FORMER)}


def test_old_server_keeps_the_backups_and_its_other_nodes_but_not_the_key(engines):
    install(engines, OLD, repository(5))
    engines.add_volume(OLD, "data-pg2", {"table": "rows"})
    engines.add_container(OLD, "pg2", "data-pg2")

    up(engines)

    assert engines.files(NEW) == put_aside(engines, OLD) == repository(5)
    assert in_service(engines, OLD) == {"data-pg2": {"table": "rows"}}
    assert engines.running(OLD) == {"pg2"}


def test_move_that_is_killed_after_any_change_is_finished_without_loss(engines, quick_copies):
    """The new server has an older repository of its own, which must be kept too."""
    install(engines, OLD, repository(5))
    install(engines, NEW, repository(3))

    for changes in engines.interruptions(lambda: up(engines)):
        up(engines)

        assert in_service(engines, NEW) == put_aside(engines, OLD) == repository(5), changes
        assert in_service(engines, OLD) == {}, changes
        kept = engines.files(NEW).values()
        assert all(files in kept for files in repository(3).values()), changes


def test_unfinished_departure_does_not_put_aside_the_repository_that_comes_back(
    engines, quick_copies
):
    """The node was leaving NEW when the command was killed, and is now given to NEW again."""
    install(engines, OLD, repository(5))
    engines.add_volume(NEW, "backup-backup1", {"main/backup.info": "left behind"})
    marks = labels(engines.cluster, stamp="20260101-000000", history="copied")
    engines.store(NEW).create(f"{DEPARTURE}backup1", ENGINE, marks)

    moves = placement.misplaced(engines.cluster)
    up(engines)

    assert [(move.machine.name, move.carries_data) for move in moves] == [(NEW, False), (OLD, True)]
    assert in_service(engines, NEW) == repository(5)
    assert put_aside(engines, NEW) == {"backup-backup1": {"main/backup.info": "left behind"}}


def test_marker_of_a_departure_is_not_left_on_the_server_of_the_node(engines):
    """While it is there, any repository that comes back would replace the one in service."""
    marks = labels(engines.cluster, stamp="20260101-000000", history="copied")
    engines.store(NEW).create(f"{DEPARTURE}backup1", ENGINE, marks)
    engines.add_volume(NEW, "backup-backup1", {"main/backup.info": "left behind"})

    up(engines)

    assert in_service(engines, NEW) == {}
    assert put_aside(engines, NEW) == {"backup-backup1": {"main/backup.info": "left behind"}}


@pytest.mark.parametrize(
    ("old", "new", "serving"),
    [
        pytest.param(repository(9), repository(10), repository(10), id="later-on-the-new"),
        pytest.param(repository(10), repository(9), repository(10), id="later-on-the-old"),
        # A rollback of an upgrade leaves the WAL of the version that was given up.
        pytest.param(repository(99, 18), repository(5), repository(5), id="other-major-on-the-old"),
        pytest.param(repository(5), repository(99, 18), repository(5), id="other-major-on-the-new"),
    ],
)
def test_repository_with_the_latest_wal_serves_and_the_other_can_be_restored(
    engines, quick_copies, old, new, serving
):
    install(engines, OLD, old)
    install(engines, NEW, new)

    up(engines)

    assert serving.items() <= in_service(engines, NEW).items()
    (former,) = former_repositories.find(engines.cluster)
    assert put_aside(engines, former.store.machine.name) == (old if serving == new else new)


@pytest.mark.parametrize("empty_server", [OLD, NEW])
def test_empty_volumes_neither_replace_a_repository_nor_count_as_one(
    engines, quick_copies, empty_server
):
    """Any delivery creates them. The repository has no WAL of this version to speak for it."""
    for server in (OLD, NEW):
        install(engines, server, EMPTY if server == empty_server else repository(5, major=18))

    up(engines)

    assert repository(5, major=18).items() <= in_service(engines, NEW).items()
    assert put_aside(engines, empty_server) == {}


@pytest.mark.parametrize("dead", [False, True])
def test_missing_disk_of_the_old_server_keeps_its_files_and_blocks_nothing(engines, dead, capsys):
    engines.mount(OLD, DISK)
    install(engines, OLD, repository(9), DISK)
    install(engines, NEW, repository(5))
    before = read(engines.mount(OLD, DISK)), engines.files(NEW)
    engines.unmount(OLD, DISK, dead=dead)

    up(engines)

    assert (read(engines.mount(OLD, DISK)), engines.files(NEW)) == before
    assert in_service(engines, OLD) == {}
    assert "backup-backup1 y reste tel quel" in capsys.readouterr().out


def test_missing_disk_of_the_new_server_is_refused_before_anything_changes(engines):
    """The repository in service is on that disk, and an older one has come back."""
    engines.cluster = with_machines(engines.cluster, ON_DISK)
    engines.mount(NEW, DISK)
    install(engines, NEW, repository(9), DISK)
    install(engines, OLD, repository(5))
    before = engines.files(OLD), engines.files(NEW)
    engines.unmount(NEW, DISK)

    with pytest.raises(CitadelleError, match="monté"):
        up(engines)

    assert read(engines.root / NEW / DISK.lstrip("/")) == {}
    engines.mount(NEW, DISK)
    assert (engines.files(OLD), engines.files(NEW)) == before


def test_lack_of_room_is_refused_before_anything_is_copied_or_stopped(engines, monkeypatch):
    install(engines, OLD, repository(5))
    before = engines.files(OLD)
    monkeypatch.setattr(Store, "measure_disk", lambda *_: (0, 10))

    with pytest.raises(CitadelleError, match=r"\(srv3\) : 0 Mio libres"):
        up(engines)

    assert (engines.files(OLD), engines.files(NEW)) == (before, {})
    assert engines.running(OLD) == CONTAINERS


@pytest.mark.parametrize("error", [CitadelleError("diffère de l'original"), KeyboardInterrupt()])
def test_failed_last_pass_leaves_both_repositories_and_restarts_the_node(
    engines, quick_copies, monkeypatch, error
):
    install(engines, OLD, repository(5))
    install(engines, NEW, repository(3))
    before = {server: engines.files(server) for server in (OLD, NEW)}

    def fail(*_):
        assert engines.running(OLD) == set()
        raise error

    monkeypatch.setattr(Transfer, "finish", fail)
    with pytest.raises(type(error)):
        up(engines)

    assert engines.files(OLD) == before[OLD]
    assert before[NEW].items() <= engines.files(NEW).items()
    assert engines.running(OLD) == CONTAINERS


def test_repository_keeps_running_when_the_move_of_the_monitoring_fails(
    engines, quick_copies, monkeypatch
):
    """Nothing would start it on its new server, and the WAL would pile up on the primary."""
    install(engines, OLD, repository(5))
    engines.add_volume(OLD, "data-watch1", {"series": "a year"})
    finish = Transfer.finish

    def fail_for_the_monitoring(transfer, report):
        if transfer.volume == "data-watch1":
            raise CitadelleError("diffère de l'original")
        finish(transfer, report)

    monkeypatch.setattr(Transfer, "finish", fail_for_the_monitoring)
    with pytest.raises(CitadelleError, match="diffère"):
        up(engines)

    assert engines.running(OLD) == CONTAINERS
    assert repository(5).items() <= in_service(engines, OLD).items()


def test_restored_copy_that_reads_the_repository_is_not_removed_by_a_move(engines):
    install(engines, OLD, repository(5))
    engines.add_volume(OLD, "backup1-copy", {"table": "restored rows"})
    engines.add_container(OLD, "backup1-copy", "backup1-copy", "archive-backup1", lasting=False)
    before = engines.files(OLD)

    with pytest.raises(CitadelleError, match=r"invoke restore\.drop"):
        up(engines)

    assert engines.files(OLD) == before
    assert engines.running(OLD) == {*CONTAINERS, "backup1-copy"}
