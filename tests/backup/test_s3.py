"""Test that a bucket with object lock restores the cluster even if its credentials are abused."""

import time

import pytest

from citadelle.backup import backups, mirror, repository, vault
from citadelle.base.progress import Steps
from citadelle.clients import connect
from citadelle.lab.load.ledger import WriteOutcome
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.recovery.restore import in_place
from citadelle.recovery.restore.copies import Request
from tests.backup import _minio
from tests.backup._repository import burn, copied, now, refused, take
from tests.busy._operations import succeed
from tests.operator import change_env

BUCKET, PHRASE = "sauvegardes", "une phrase assez longue\n"


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    """Yield a server whose bucket has object lock enabled, but no retention yet."""
    with _minio.running(tmp_path_factory.mktemp("minio")) as server:
        assert server.ask("PUT", BUCKET, "", "x-amz-bucket-object-lock-enabled: true")[0] == 200
        yield server


@pytest.fixture(scope="module")
def cluster(arena, minio):
    """Yield the cluster while it copies its repository to that bucket."""
    minio.describe(arena.home, BUCKET)
    succeed(arena, "up")
    yield Cluster.load(arena.home)
    change_env(arena.home, BACKUP_S3_ADDRESS="", BACKUP_S3_SECRET="")
    succeed(arena, "up")
    (arena.home.path / "s3.crt").unlink()


def test_lock_is_read_back(cluster, minio):
    """Only the COMPLIANCE mode counts as a lock."""
    copied(cluster, "s3")
    assert "aucun verrou" in refused(cluster, "backup.check", code=1)

    minio.lock(BUCKET, "GOVERNANCE")
    copied(cluster, "s3")
    assert "mode GOVERNANCE" in refused(cluster, "backup.check", code=1)

    minio.lock(BUCKET, "COMPLIANCE")
    # MinIO changes the mode only on a new version. Each file that the earlier modules left in the
    # repository gets one, so the pass has no fixed length.
    state = copied(cluster, "s3", lambda: {version for _, version in minio.versions(BUCKET)})
    assert round(state["days"]) == 60
    assert not [*mirror.warnings(cluster.topology, repository.observe(cluster.topology))]


def test_ransomware(cluster, minio, tmp_path):
    """Every acknowledged write comes back, also from files first sent before there was a lock."""
    with running(cluster, LoadPlan(threads=4, rate=100), erase=False) as load:
        take(cluster, "incr")
        load.wait(3)
        load.ledger.flush()
        entries = [e for e in load.ledger.entries() if e.outcome == WriteOutcome.ACKNOWLEDGED]
    backups.flush(cluster)
    copied(cluster, "s3")
    succeed(cluster, "vault.export", "--to", str(tmp_path / "vault"), stdin=PHRASE)
    time.sleep(1)  # versions are dated to the second
    before = now(cluster)
    time.sleep(1)

    burn(cluster)
    for number, (path, version) in enumerate(minio.versions(BUCKET)):
        bypass = "x-amz-bypass-governance-retention: true"
        minio.ask("DELETE", f"{path}?versionId={version}", "", bypass)
        assert minio.ask("PUT", path, "payez")[0] == 200
        assert number % 2 or minio.ask("DELETE", path)[0] == 204
        if path.endswith("/backup.info"):
            listed = path
    # curl repeats the request, to make more versions than one page of a listing holds.
    assert minio.ask("PUT", f"{listed}?n=[1-1100]", "payez")[0] == 200
    for path in vault.contents(cluster.home).values():
        path.unlink()

    succeed(cluster, "vault.import", "--file", str(tmp_path / "vault"), stdin=PHRASE)
    assert "--at MOMENT" in refused(cluster, "backup.fetch")
    succeed(cluster, "backup.fetch", "--at", before)
    in_place.run(cluster, Request(), lambda _: None, Steps())

    with connect.connection(cluster, "rw") as connection:
        query = "DELETE FROM citadelle_ledger WHERE run = %s RETURNING client, sequence"
        rows = {*connection.execute(query, [load.run])}
    assert entries
    assert {(entry.client, entry.sequence) for entry in entries} <= rows
    assert status.observe(cluster).problems() == []
    backups.verify(cluster, print)
    assert not [*backups.damage_warnings(repository.observe(cluster.topology))]
