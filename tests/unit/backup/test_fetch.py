"""A fetched copy that cannot be restored is deleted, and what the repository had before is kept."""

import os
from datetime import UTC, datetime

import pytest

from citadelle.backup import fetch
from citadelle.backup.restore_source import Source
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined, Volume
from citadelle.shared.repository_layout import REPOSITORY_PATH
from tests.unit.fake_engines import Engines, read, with_machines, write

SERVER = "srv3"
# The repository has lost backup.info, but not its archives nor all its WAL.
OLDER = {"backup/dumps/dpi/2025/dump": "a yearly archive", "archive/main/segment": "WAL"}
FETCHED = {"backup/main/backup.info": "backups", "archive/main/other segment": "WAL"}


@pytest.fixture
def repository(certified_cluster, tmp_path, monkeypatch):
    """Return a cluster whose fetch downloads FETCHED, and the folder of its repository."""
    engines = Engines(with_machines(certified_cluster), tmp_path / "servers", monkeypatch)
    engines.add_volume(SERVER, "repository", OLDER)
    folder, store = engines.folder(SERVER, "repository"), engines.store(SERVER)
    mounts = [Volume(store.name("repository"), REPOSITORY_PATH)]
    writer = Confined(engines.cluster.topology.there("pg", "backup1"), user=0, mounts=mounts)
    created = datetime.now(UTC)

    def download(*_):
        # The file system's clock advances in steps.
        while (tmp_path / "servers").stat().st_ctime <= created.timestamp():
            (tmp_path / "servers").touch()
        write(folder, FETCHED)
        for name in FETCHED:
            os.utime(folder / name, (1, 1))  # rclone keeps the modification times

    monkeypatch.setattr(Source, "prepare", lambda *_: None)
    monkeypatch.setattr(Source, "writer", lambda *_: writer)
    monkeypatch.setattr(
        engine.containers, "get", lambda name: engine.Container(name, created=created)
    )
    monkeypatch.setattr(fetch, "_kind", lambda *_: "sftp")
    monkeypatch.setattr(fetch, "_start", lambda *_, **__: None)
    monkeypatch.setattr(fetch, "_follow", download)
    monkeypatch.setattr(fetch, "_relist", lambda _source: None)
    return engines.cluster, folder


def test_unusable_copy_is_deleted_and_the_older_files_stay(repository, monkeypatch):
    cluster, folder = repository
    monkeypatch.setattr(Source, "survey", lambda _self: {"refusal": "aucune sauvegarde"})

    with pytest.raises(CitadelleError, match="Rien ne se restaure de cette copie"):
        fetch.run(cluster, Steps())

    assert read(folder) == OLDER


def test_copy_that_could_not_be_examined_is_kept(repository, monkeypatch):
    def fail(_self):
        raise CitadelleError("srv3 ne répond pas.")

    cluster, folder = repository
    monkeypatch.setattr(Source, "survey", fail)

    with pytest.raises(CitadelleError, match="ne répond pas"):
        fetch.run(cluster, Steps())

    assert read(folder) == OLDER | FETCHED
