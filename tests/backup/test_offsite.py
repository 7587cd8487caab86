"""Test what the off-site copies send, keep and give back, on real SFTP and S3 servers.

With CITADELLE_MIRROR_IMAGE, these tests need no cluster.
"""

import hashlib
import json
import os
import re
import shutil
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from datetime import UTC, datetime
from urllib.parse import quote
from xml.etree import ElementTree

import pytest

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.clients.oneoff.confined import Bind
from citadelle.clients.oneoff.jobs import PROGRAMS_FOLDER
from citadelle.deploy.images import image_build
from tests.backup import _minio, _sftp
from tests.backup._offsite import COPY, FOLDER, SECONDS, Site, encrypted
from tests.backup._repository import PLACE

# The manual of release 1.3.0 asked for these rights.
RIGHTS = [
    *("ListBucket", "ListBucketVersions", "GetObject", "GetObjectVersion"),
    *("GetObjectRetention", "PutObject", "DeleteObject", "AbortMultipartUpload"),
]
FIRST, SECOND = "20200101-020000F", "20200108-020000F"
BUNDLE = f"backup/main/{FIRST}/bundle/1"
MEBI = 2**20
VERIFY_ARCHIVES = "from backup.archives import storage; storage.verify(lambda **_: None)"
only_s3 = pytest.mark.parametrize("site", ["s3"], indirect=True)
only_sftp = pytest.mark.parametrize("site", ["sftp"], indirect=True)


@pytest.fixture(scope="module")
def image(request):
    """The image of the copies."""
    given = os.environ.get("CITADELLE_MIRROR_IMAGE")
    return given or image_build.provide(request.getfixturevalue("arena"), "mirror")


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    """A server with an account that may extend locks, and one that may not."""
    with _minio.running(tmp_path_factory.mktemp("minio")) as server:
        server.add_account("basic", RIGHTS)
        server.add_account("extending", [*RIGHTS, "PutObjectRetention"])
        yield server


@pytest.fixture(params=["sftp", "s3"])
def site(request, image, tmp_path, tmp_path_factory):
    """A repository with one backup, three segments and a rule of three monthly archives."""
    with ExitStack() as stack:
        if request.param == "s3":
            server = request.getfixturevalue("minio")
        else:
            server = stack.enter_context(_sftp.running(image, tmp_path_factory.mktemp("sftp")))
        found = Site(image, tmp_path, request.param, server)
        stack.enter_context(closing(found.link))
        fill(found)
        yield found


@pytest.fixture
def successor(site, tmp_path):
    """A repository that is made after the first one's last copy, and has the same destination.

    Both are copied, with two archives each. Their backups and their segments have the same names.
    """

    def archive_and_copy(one):
        one.january = one.add_archive("2020-01")
        one.add_archive("2020-03")
        one.copy()

    archive_and_copy(site)
    made = f"{time.time() + 1:.0f}"
    found = Site(site.image, tmp_path / "successor", site.kind, site.server, made)
    with closing(found.link):
        if site.kind == "s3":
            found.bucket = site.bucket
            found.use_account("basic")
        fill(found)
        archive_and_copy(found)
        yield found


def fill(site):
    """Give a repository its first backup, its segments and its rule."""
    site.add_info("archive")
    site.add_backup(FIRST)
    site.segments = [site.add_segment(number) for number in (1, 2, 3)]
    rule = {"monthly": 3, "yearly": 0, "since": 0, "changed": 0}
    site.write("backup/archives/regles/1.json", json.dumps({"dpi": rule}).encode())


def record_verification(site, **fields):
    """Stand for `pgbackrest verify`, which test_mirror.py runs."""
    site.write("backup/main/verified.json", json.dumps(fields).encode())


def keep_archives(site, day):
    """Run the keeper of the archives on a day, and return the damage of each listed month."""
    now = datetime.fromisoformat(day).replace(tzinfo=UTC).timestamp()
    script = f"""
import datetime, json
from backup.archives import collector
backups, lost = [{{"stop": {now}, "age": 0, "stored": 0}}], {site.status()["lost_archives"]}
collector.Pass(backups, {now}, datetime.UTC, only_in_copies=lost).run()
print(json.dumps(collector.report()["archives"]))
"""
    rows = json.loads(site.python(script).splitlines()[-1])
    return {row["period"]: row["damage"] for row in rows}


def repair(site, at=""):
    """Return the numbers of files and archives put back, and the archives that were not."""
    end = site.command("repair", at)
    assert not end["error"]
    return end["files"], end["archives"], end["failed"]


def folder(site, dump):
    """Return the folder of an archive."""
    return (site.root / dump).parent


def test_whole_repository_comes_back_and_nothing_is_sent_twice(site):
    site.add_archive("2020-01", MEBI)
    before = site.local()
    site.write(f"backup/main/{SECOND}/bundle/1", encrypted())  # this backup is not finished
    site.copy()
    sent = site.link.sent
    site.copy()
    assert site.link.sent - sent < MEBI
    for part in ("archive", "backup"):
        shutil.rmtree(site.root / part)

    assert "sans --repair" in site.command("repair", "")["error"]
    assert site.command("fetch", "", "")["error"] == ""
    assert site.local() == before


def test_damaged_files_leave_the_copy_intact_and_are_repaired(site):
    dumps = [site.add_archive(f"2020-0{month}") for month in (1, 2, 3, 4)]
    site.copy()
    before = site.local()
    record_verification(site, sound={"main": time.time()})
    for name in (dumps[0], f"{dumps[1]}.json", BUNDLE, site.segments[0]):
        os.truncate(site.root / name, 16)
    for name in (dumps[2], site.segments[1], "backup/main/backup.info"):
        site.flip(name)
    (site.root / f"{dumps[3]}.roles.age").unlink()
    site.write("archive/main/archive.info.copy", b"")

    site.copy()

    assert site.copied() == before
    found = site.status()
    assert set(found["suspects"]) == {site.segments[0], BUNDLE}
    assert found["damaged_info"] == ["archive/main/archive.info", "backup/main/backup.info"]
    wal = [name.removeprefix("archive/main/") for name in site.segments[:2]]
    record_verification(site, wal=wal, backups={FIRST: "invalid"})
    site.python(VERIFY_ARCHIVES)
    assert repair(site) == (5, 4, [])
    assert site.local() == before
    found = site.status()
    assert (found["suspects"], found["damaged_info"]) == ([], [])
    assert set(keep_archives(site, "2020-03-02").values()) == {""}


def test_lost_files_stay_in_the_copy_and_are_repaired(site):
    dump = site.add_archive("2020-01")
    site.copy()
    before, arrived = site.local(), (site.root / site.segments[1]).stat().st_mtime
    shutil.rmtree(folder(site, dump))
    for name in (site.segments[1], BUNDLE):
        (site.root / name).unlink()

    site.copy()

    assert site.copied() == before
    assert site.status()["lost"] == [site.segments[1], BUNDLE]
    assert keep_archives(site, "2020-03-02") == {"2020-01": "son dossier manque au dépôt"}
    assert repair(site) == (2, 1, [])
    assert (site.local(), site.status()["lost"]) == (before, [])
    assert (site.root / site.segments[1]).stat().st_mtime == pytest.approx(arrived, abs=1)


def test_what_expires_leaves_the_copy(site):
    """January's archive is gone without a record, as when it is lost or 1.3.0 expired it."""
    january, _, march = (site.add_archive(f"2020-0{month}") for month in (1, 2, 3))
    site.copy()
    shutil.rmtree(folder(site, january))
    site.add_backup(SECOND)
    site.record_expiry(SECOND, first_segment=2)
    shutil.rmtree(site.root / "backup/main" / FIRST)
    (site.root / site.segments[0]).unlink()
    site.copy()

    assert keep_archives(site, "2020-05-02") == {"2020-03": ""}
    assert repair(site) == (0, 0, [])
    site.copy()
    assert site.copied() == site.local()
    assert march in site.local()


@only_sftp
def test_lost_rules_come_back_with_their_archives(site):
    site.add_archive("2020-01")
    site.copy()
    shutil.rmtree(site.root / "backup/archives")
    site.copy()

    assert repair(site) == (0, 1, [])
    (rules,) = site.root.glob("backup/archives/regles/*")
    assert json.loads(rules.read_text())["dpi"]["monthly"] == 3


@only_sftp
def test_archive_with_a_wrong_checksum_is_not_sent(site):
    damaged, sound = site.add_archive("2020-02"), site.add_archive("2020-01")
    site.flip(damaged)

    site.copy()

    assert site.copied().keys() & {damaged, sound} == {sound}
    assert damaged in site.status()["suspects"]


@only_sftp
def test_copy_keeps_its_backups_while_their_new_list_is_damaged(site):
    site.copy()
    before = site.local()
    site.add_backup(SECOND)
    site.record_expiry(SECOND, first_segment=2)
    shutil.rmtree(site.root / "backup/main" / FIRST)
    site.flip("backup/main/backup.info")
    damaged = site.local()

    site.copy()

    assert before.items() <= site.copied().items()
    assert site.arrived_backups() == [FIRST]
    # The list of the copy is older, and would make the repository forget its new backup.
    assert (repair(site), site.local()) == ((0, 0, []), damaged)


@only_sftp
def test_expired_stanza_and_unfinished_uploads_of_1_3_0_are_removed(site):
    site.copy()
    leftover = site.server.root / f"{FOLDER}.en-cours/backup/archives"
    leftover.mkdir(parents=True)
    for part in ("archive", "backup"):
        site.add_info(part, "main-20200201-000000")
    site.python(
        "from backup.repository import retention\n"
        "retention._mark_expired('main'); retention._erase('main')"
    )

    site.copy()

    assert site.copied() == site.local()
    assert not leftover.exists()


def test_damaged_copy_is_replaced_only_by_verified_files(site):
    dump = site.add_archive("2020-01")
    site.copy()
    before = site.local()
    for name in (dump, BUNDLE, "backup/main/backup.info"):
        site.rclone("rcat", f"{COPY}/{name}", stdin=encrypted(128))
    assert (repair(site), site.local()) == ((0, 0, []), before)

    site.copy()
    assert [name for name, digest in site.copied().items() if digest != before[name]] == [BUNDLE]
    record_verification(site, sound={"main": time.time()})
    site.copy()

    assert (site.copied(), site.status()["suspects"]) == (before, [])


def alter_copy(site, *names):
    """Give these files other bytes in the copy, and the same size."""
    for name in names:
        site.rclone("rcat", f"{COPY}/{name}", stdin=encrypted((site.root / name).stat().st_size))


def test_alteration_of_the_same_size_is_found_and_replaced_by_verified_files(site):
    dump = site.add_archive("2020-01")
    if site.kind == "s3":
        site.server.encrypt(site.bucket)
    site.copy()
    record_verification(site, sound={"main": time.time()})
    alter_copy(site, dump, BUNDLE, site.segments[0])

    site.read_back(days_later=1)

    assert set(site.status()["suspects"]) == {BUNDLE, site.segments[0]}
    altered = site.copied().items() - site.local().items()
    assert {name for name, _ in altered} == {BUNDLE, site.segments[0]}
    record_verification(site, sound={"main": time.time()})
    site.read_back(days_later=0)
    assert (site.copied(), site.status()["suspects"]) == (site.local(), [])


@only_sftp
def test_reading_back_never_sends_what_is_damaged_in_the_repository(site):
    dump = site.add_archive("2020-01")
    site.copy()
    before = site.local()
    for name in (dump, site.segments[0]):
        site.flip(name)

    site.read_back(days_later=1)
    record_verification(site, sound={}, wal=[site.segments[0].removeprefix("archive/main/")])
    site.read_back(days_later=7)

    assert (site.copied(), set(site.status()["suspects"])) == (before, {dump, site.segments[0]})


@only_sftp
def test_file_that_was_sent_damaged_is_replaced_once_the_repository_is_repaired(site):
    site.flip(BUNDLE)
    site.copy()
    site.flip(BUNDLE)

    site.read_back(days_later=1)
    record_verification(site, sound={"main": time.time()})
    site.read_back(days_later=0)

    assert site.copied() == site.local()


@only_sftp
def test_reading_back_keeps_to_its_daily_volume_and_begins_with_the_newest_files(site):
    older, newer = (site.add_backup(label, MEBI) for label in (SECOND, "20200115-020000F"))
    for name, seconds in ((older, 10), (newer, 20)):
        os.utime(site.root / name, (time.time() + seconds,) * 2)
    site.copy()
    alter_copy(site, older, newer)

    for days in (1, 0.9):
        site.read_back(days_later=days, daily_bytes=MEBI)
    found = site.status()
    assert (found["suspects"], found["read_back"]) == ([newer], 0)

    for days in (0.2, 1):
        site.read_back(days_later=days, daily_bytes=MEBI)
    found = site.status()
    assert found["suspects"] == [older, newer]
    assert found["read_back"]


def test_archive_that_1_3_0_damaged_in_the_copy_comes_from_an_earlier_state(site):
    dump = site.add_archive("2020-01")
    site.copy()
    before, at = site.local(), time.time() + 1
    time.sleep(2)  # versions are dated to the second
    site.flip(dump)
    site.python(
        "from backup.copies.target import Target; from backup.repository.stanzas import ROOT\n"
        f"Target('{site.kind}', '{COPY}', 'dumps').overwrite(ROOT, ['{dump}'])\n{VERIFY_ARCHIVES}"
    )
    time.sleep(2)  # the repaired file must be newer than that upload, beyond any rounding

    assert repair(site) == (0, 0, [folder(site, dump).name])
    assert repair(site, str(at)) == (0, 1, [])
    site.copy()
    assert site.local() == site.copied() == before


def test_wal_waits_for_neither_an_archive_nor_a_backup(site):
    """Meanwhile the copy keeps its earlier backup restorable, and it ends after being killed."""
    site.copy()
    expected, sent = site.local(), site.link.sent
    site.add_archive("2020-01", 16 * MEBI)
    site.add_backup(SECOND, 16 * MEBI)
    site.record_expiry(SECOND, first_segment=2)
    shutil.rmtree(site.root / "backup/main" / FIRST)
    (site.root / site.segments[0]).unlink()
    site.link.rate = MEBI / 8

    with site.copying():
        wait_until(lambda: None if site.link.sent > sent + MEBI else "rien", "Envoi", SECONDS)
        before = site.local()
        site.add_segment(4)
        for part in ("archive", "backup"):
            site.add_info(part, "main-20200201-000000")
        site.add_segment(5, "main-20200201-000000")
        expected.update(site.local().items() - before.items())
        site.wait_for("date", time.time())
    site.link.rate = float("inf")

    assert site.copied() == expected
    site.copy()
    assert site.copied() == site.local()


def lock(site, name):
    """Return the mode of a file's lock, and the days that are left of it."""
    answer = site.server.ask("GET", f"{site.bucket}/{FOLDER}/{name}?retention=")[1]
    found = ElementTree.fromstring(answer)  # noqa: S314  # the test's own server
    left = datetime.fromisoformat(found.findtext("{*}RetainUntilDate")) - datetime.now(UTC)
    return found.findtext("{*}Mode"), round(left.total_seconds() / 86400)


@only_s3
@pytest.mark.parametrize(("account", "versions"), [("extending", 1), ("basic", 2)])
def test_locks_are_renewed_without_any_local_file(site, account, versions):
    """A lock of one day is near its end once the bucket's retention is 60 days."""
    site.use_account(account)
    damaged, lost = site.add_archive("2020-01", 11 * MEBI), site.add_archive("2020-02")
    site.write(f"backup/main/{FIRST}/pg_data/été 100% [a+b].zst", encrypted())
    site.copy()
    times = ("lsf", "--recursive", "--files-only", "--format=pt", "--exclude=/verrou/**", COPY)
    before, dated, sent = site.local(), set(site.rclone(*times).splitlines()), site.link.sent
    for name in (damaged, BUNDLE, site.segments[0]):
        site.flip(name)
    shutil.rmtree(folder(site, lost))
    site.server.lock(site.bucket, "COMPLIANCE")

    site.copy()
    site.copy()

    assert site.link.sent - sent < MEBI
    assert (site.copied(), set(site.rclone(*times).splitlines())) == (before, dated)
    assert {lock(site, quote(name)) for name in before} == {("COMPLIANCE", 60)}
    paths = [path for path, _ in site.server.versions(site.bucket)]
    assert paths.count(f"{site.bucket}/{FOLDER}/{damaged}") == versions


@only_s3
@pytest.mark.parametrize("account", ["extending", "basic"])
def test_earlier_files_get_a_stronger_lock(site, account):
    site.use_account(account)
    no_retention = re.sub("<Rule>.*</Rule>", "", _minio.LOCK)
    assert site.server.ask("PUT", f"{site.bucket}?object-lock=", no_retention)[0] == 200
    site.copy()
    assert site.status()["days"] == 0
    for mode in ("GOVERNANCE", "COMPLIANCE"):
        site.server.lock(site.bucket, mode)
        site.copy()

    assert {lock(site, name) for name in site.local()} == {("COMPLIANCE", 60)}


@only_s3
def test_bucket_under_sse_kms_takes_renews_and_gives_back_every_file(site):
    """Its ETags are not MD5 sums. The first files were sent by 1.6.0, before its encryption."""
    conf = site.conf / "rclone.conf"
    conf.write_text(conf.read_text().replace("upload_cutoff = 0", ""))
    site.copy()
    site.use_account("basic")
    site.server.encrypt(site.bucket)
    site.add_archive("2020-01", 11 * MEBI)
    site.add_backup(SECOND)
    site.write(f"backup/main/{SECOND}/pg_data/vide", b"")
    site.copy()
    site.server.lock(site.bucket, "COMPLIANCE")
    site.copy()
    before = site.local()
    for part in ("archive", "backup"):
        shutil.rmtree(site.root / part)

    assert site.command("fetch", "", "")["error"] == ""
    assert site.local() == before
    assert {lock(site, quote(name)) for name in before} == {("COMPLIANCE", 60)}


@only_s3
def test_object_keeps_the_md5_that_its_download_is_checked_against(site):
    site.server.encrypt(site.bucket)
    site.copy()
    content = (site.root / BUNDLE).read_bytes()

    found = site.rclone("md5sum", "--s3-server-side-encryption=aws:kms", f"{COPY}/{BUNDLE}")

    assert found.split()[0] == hashlib.md5(content, usedforsecurity=False).hexdigest()


@only_s3
@pytest.mark.parametrize("keep_open", [True, False])
def test_transfer_outlasts_the_addresses_of_its_name(site, keep_open):
    """Without ``keep_open``, as for the other servers, the filter cuts its connection."""
    bundle = site.add_backup(SECOND, 2 * MEBI)
    container = site.container()
    program = Bind(str(ROOT / "tests/backup/_rotating_name.py"), "/rotating.py", read_only=True)
    pod = Bind(str(ROOT / "docker/pod"), f"{PROGRAMS_FOLDER}/pod", read_only=True)
    rights, mounts = ["NET_ADMIN", "DAC_READ_SEARCH"], [*container.mounts, program, pod]
    container = replace(container, network="bridge", user="0", rights=rights, mounts=mounts)
    server = (site.server.address, site.server.port, site.link.port, keep_open)
    upload = ["rclone", "--config=/etc/citadelle/rclone.conf"]
    upload += ["--retries=1", "--low-level-retries=2"]
    upload += ["copyto", f"{PLACE}/{bundle}", f"{COPY}/{bundle}"]

    output = container.run("python3", "/rotating.py", *map(str, server), *upload, seconds=SECONDS)

    code, answers = map(int, output.split())
    assert answers > 2
    assert (code == 0) == keep_open
    assert site.copied() == ({bundle: site.local()[bundle]} if keep_open else {})


def test_archives_of_a_lost_repository_stay_locked_and_come_back(site):
    dump = site.add_archive("2020-01")
    site.copy()
    checksum = site.local()[dump]
    shutil.rmtree(site.root / "backup/archives")
    site.write("backup/main/made", f"{time.time() + 1:.0f}".encode())
    if site.kind == "s3":
        site.server.lock(site.bucket, "COMPLIANCE")

    site.copy()

    assert site.status()["lost_archives"] == [folder(site, dump).name]
    if site.kind == "s3":
        assert lock(site, dump) == ("COMPLIANCE", 60)
    assert repair(site) == (0, 1, [])
    assert site.local()[dump] == checksum
    assert keep_archives(site, "2020-03-02") == {"2020-01": ""}


@only_sftp
def test_archives_of_a_cluster_that_shares_the_server_are_left_alone(site):
    site.add_archive("2020-01")
    site.copy()
    shutil.rmtree(site.root / "backup/archives")
    site.write("backup/main/made", f"{time.time() - 3600:.0f}".encode())

    site.copy()

    assert (site.status()["lost_archives"], repair(site)) == ([], (0, 0, []))


def beside_the_copy(site):
    """Return the deleted files and the unfinished uploads that an SFTP server keeps."""
    paths = site.server.root.glob(f"{site.copy_name}.*/**/*") if site.kind == "sftp" else ()
    return {path: path.read_bytes() for path in paths if path.is_file()}


def test_two_repositories_never_damage_one_another_s_copy(site, successor):
    """backup1 was given to another server while its own was absent, and that one has returned."""
    # The successor applies its rule to the archives of the absent repository too.
    assert folder(site, site.january).name in successor.status()["lost_archives"]
    turns = [(successor, site), (site, successor)]

    for one, other in turns:
        before = beside_the_copy(other)
        one.add_backup(SECOND)
        one.record_expiry(SECOND, first_segment=2)
        shutil.rmtree(one.root / "backup/main" / FIRST)
        (one.root / one.segments[0]).unlink()
        keep_archives(one, "2020-05-02")
        one.copy()

        assert one.january not in one.local()
        assert (one.copied(), other.copied()) == (one.local(), other.local())
        assert beside_the_copy(other) == before

    if site.kind == "sftp":
        for one in (site, successor):
            upload = one.server.root / f"{one.copy_name}.en-cours/backups/unfinished"
            upload.parent.mkdir(parents=True, exist_ok=True)
            upload.touch()
        for one, other in turns:
            before = beside_the_copy(other)
            assert any(path.match(BUNDLE) for path in beside_the_copy(one))
            one.keep_deleted_files(days=0)
            one.copy()

            assert (beside_the_copy(one), beside_the_copy(other)) == ({}, before)

    for one in (site, successor):
        before = one.local()
        for part in ("archive", "backup"):
            shutil.rmtree(one.root / part)
        assert one.command("fetch", one.copy_name, "")["error"] == ""
        assert one.local() == before
