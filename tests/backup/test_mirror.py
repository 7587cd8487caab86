"""Test that a second repository restores everything after a total loss, the first one included."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from citadelle.backup import backups, fetch
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine
from citadelle.deploy.images import image_build
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.recovery.restore import in_place
from citadelle.recovery.restore.copies import Request
from tests.backup import _sftp
from tests.backup._repository import PLACE, burn, copied, refused, segment_file, shell, take
from tests.busy._operations import succeed
from tests.operator import change_env, invoke


@pytest.fixture(scope="module")
def sftp_root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the folder that the SFTP server serves."""
    return tmp_path_factory.mktemp("house")


@pytest.fixture(scope="module")
def mirrored(arena: Cluster, sftp_root: Path) -> Iterator[Cluster]:
    """Yield the cluster with a second repository on an SFTP server."""
    way = arena.home.mirror
    way.mkdir()
    with _sftp.running(image_build.provide(arena, "mirror"), sftp_root) as server:
        server.describe(way, server.port)
        port = str(server.port)
        change_env(arena.home, BACKUP_COPY_ADDRESS=server.address, BACKUP_COPY_PORT=port)
        _up(arena)
        yield Cluster.load(arena.home)
        change_env(arena.home, BACKUP_COPY_ADDRESS="")
        _up(arena)
    for path in way.iterdir():
        path.unlink()
    way.rmdir()


def _up(cluster: Cluster) -> None:
    done = invoke(cluster.home, "up")
    assert done.returncode == 0, done.stdout + done.stderr


def test_first_repository_is_not_overwritten(mirrored: Cluster) -> None:
    """The first repository may be newer than the copy."""
    with pytest.raises(CitadelleError, match="garde déjà des sauvegardes"):
        fetch.run(mirrored, Steps())


def test_interrupted_upload_is_not_under_its_name(mirrored, sftp_root):
    name, size = "backup/main/backup.history/large", 400 * 2**20
    mirror = mirrored.topology.container(f"{mirrored.topology.backup[0]}-mirror")
    copied(mirrored, "sftp")
    shell(mirrored, f"truncate --size={size} {PLACE}/{name}")
    engine.cli.docker("restart", mirror)
    incoming = f"*.en-cours/*/{name}"
    wait_until(lambda: None if [*sftp_root.glob(incoming)] else "rien", "Envoi", 60, poll=0.01)
    engine.cli.docker("stop", mirror)

    assert [path.stat().st_size for path in sftp_root.glob(f"*[0-9]/{name}")] in ([], [size])
    copied(mirrored, "sftp")
    assert [path.stat().st_size for path in sftp_root.glob(f"**/{name}")] == [size]
    shell(mirrored, f"rm {PLACE}/{name}")


def test_damaged_files_are_reported_and_repaired_from_the_copy(mirrored):
    """The segment precedes the last backup, so that its damage starts no other backup.

    The repair needs no replica, and one is frozen meanwhile.
    """
    segment = segment_file(mirrored, backups.flush(mirrored))
    label = take(mirrored, "incr")["label"]
    bundle = shell(mirrored, f"ls {PLACE}/backup/main/{label}/bundle/*").split()[0]
    before = shell(mirrored, 'sha256sum "$@"', segment, bundle)
    copied(mirrored, "sftp")
    shell(mirrored, 'truncate --size=-32 "$1"; rm "$2"', segment, bundle)
    found = copied(mirrored, "sftp")
    assert [f"{PLACE}/{name}" for name in found["suspects"]] == [segment]
    assert bundle.removeprefix(f"{PLACE}/") in found["lost"]
    assert "backup.fetch --repair --from sftp" in refused(mirrored, "backup.verify", code=1)

    engine.cli.docker("pause", replica := mirrored.topology.container("pg3"))
    try:
        succeed(mirrored, "backup.fetch", "--repair")
    finally:
        engine.cli.docker("unpause", replica)

    assert shell(mirrored, 'sha256sum "$@"', segment, bundle) == before


def test_everything_burnt_and_the_repository_too(mirrored: Cluster, sftp_root: Path) -> None:
    """The restore needs only the SFTP copy, its access files, .env and the certificates.

    The backups are deleted first. That reaches the copy only once they are declared expired.
    """
    mark = str(datetime.now(UTC))
    with connect.connection(mirrored, "rw") as connection:
        connection.execute("CREATE TABLE burnt AS SELECT %s::text AS mark", (mark,))
    backups.flush(mirrored)
    copied(mirrored, "sftp")
    before = datetime.now(UTC)
    (folder,) = sftp_root.glob("2*[0-9]")
    shell(mirrored, f"rm -r {PLACE}/backup/main/2* {PLACE}/archive/main/*-*/*/; sleep 1")
    copied(mirrored, "sftp")
    assert [*folder.glob("backup/main/2*/backup.manifest")]
    forged = json.dumps({"label": "3", "first_segments": {"1": "F" * 24}})
    shell(mirrored, f'echo "$1" > {PLACE}/backup/main/retention.json', forged)
    copied(mirrored, "sftp")
    assert not [*folder.glob("backup/main/2*/backup.manifest")]
    burn(mirrored)

    with pytest.raises(CitadelleError, match="--at MOMENT"):
        fetch.run(mirrored, Steps())
    fetch.run(mirrored, Steps(), at=before)
    in_place.run(mirrored, Request(), lambda _: None, Steps())

    with connect.connection(mirrored, "rw") as connection:
        assert connection.execute("SELECT mark FROM burnt").fetchone() == (mark,)
        connection.execute("DROP TABLE burnt")
    assert status.observe(mirrored).problems() == []
    in_place.forget_former(mirrored)
    # The original cluster may still run elsewhere, so the restored one uses another folder.
    copied(mirrored, "sftp")
    assert len([*sftp_root.glob("2*[0-9]")]) == len(("before", "after"))
