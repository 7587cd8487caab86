"""Test the backups, copies and archives that each release's programs wrote, in one container.

With CITADELLE_PG_IMAGE, which names a mask image, these tests build no image of the project.
"""

import json
import textwrap
from dataclasses import dataclass

import pytest

from citadelle.clients.oneoff.confined import Tmpfs
from citadelle.model.topology.roles import UID, Role
from tests.backup import _local_repository, _losses
from tests.backup._local_repository import HOME
from tests.backup._losses import BACKUPS, COPY, SEGMENTS, History
from tests.compat import _releases

# Nothing can be executed from /tmp.
PROGRAMS = f"{HOME}/release"
# Without `site`, this checkout's programs cannot be imported by mistake.
PYTHON = f'PYTHONPATH={PROGRAMS}/backup:{PROGRAMS} /usr/bin/python3 -Sc "$1"'
# Up to release 1.2.0, there was one key, and so one configuration.
ONE_CONFIGURATION = 'archives.PGBACKREST[1] = "--config=/etc/citadelle/pgbackrest-main.conf"'
# Without any node in its configuration, a release removes its record of damaged pages.
TAKE = """
open("/var/lib/pgbackrest/backup/main/pages.json", "w").write("{{}}")
take.backup("{kind}", lambda **_: None)
"""
ONE_PASS = """
import json, pathlib, time
status = {"date": time.time()} | mirror.copy("sftp", 28)
pathlib.Path("/tmp/sftp.json").write_text(json.dumps(status))
"""
WORKERS = """
import pathlib
workers = Status(pathlib.Path("/tmp/sftp.json"), ["wal", "backups"])
copier = StanzaCopier(workers, keep_days=28)
copier.copy_backups(Target("sftp", own_folder(), "backups"))
copier.copy_wal(Target("sftp", own_folder(), "wal"))
"""
# For each release: its imports, how it takes a backup, and how it makes the off-site copy.
# Release 1.2.0 stored what 1.1.0 did.
SCRIPTS = {
    "format-2": (
        f"import archives, mirror, subprocess\n{ONE_CONFIGURATION}",
        'subprocess.run([*archives.PGBACKREST, "--no-repo1-block", "--no-expire-auto", '
        '"--type={kind}", "backup"], check=True)',
        "mirror.copy()",
    ),
    "format-3": (f"import archives, mirror, take\n{ONE_CONFIGURATION}", TAKE, ONE_PASS),
    "1.1.0": (f"from backup import archives, mirror, take\n{ONE_CONFIGURATION}", TAKE, ONE_PASS),
    "1.3.0": ("from backup import mirror, take", TAKE, ONE_PASS),
    "1.4.0": (
        "from backup import take\n"
        "from backup.mirror import StanzaCopier, Status, Target, own_folder",
        TAKE,
        WORKERS,
    ),
    "1.5.0": (
        "from backup.repository import take\n"
        "from backup.mirror import StanzaCopier, Status, Target, own_folder",
        TAKE,
        WORKERS,
    ),
    "2.0.0": (
        "from backup.repository import take\n"
        "from backup.copies.stanza_passes import StanzaCopier\n"
        "from backup.copies.status import Status\n"
        "from backup.copies.target import Target, own_folder",
        TAKE,
        WORKERS,
    ),
}
# This archive is the first of its year, so it is kept for ten years.
WRITE_ARCHIVE = """
import datetime, sys
from backup import dump_calendar, dump_store, sealed_dump
january = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC).timestamp()
sealed = sealed_dump.SealedDump("postgres", ["{recipient}"])
dump_store.record(dict(postgres=dump_calendar.Rule(2, 10, int(january), int(january))))
with dump_store.scratch() as folder:
    with open(folder / "base.dump.age", "wb") as file:
        dump = sealed.dump(file.write)
    with open(folder / "base.dump.age.roles.age", "wb") as file:
        roles = sealed.roles(file.write)
    dump_store.add(folder, sealed.manifest(january, "1.3.0", dump, roles), 2026 * 12)
"""
READ_ARCHIVES = """
from backup.archives import collector, storage
storage.verify(lambda **_: None)
print(json.dumps(collector.report()["archives"]))
"""
OPEN_ARCHIVE = 'age --decrypt --identity /tmp/identity "$1" | pg_restore --data-only --file=-'


@dataclass
class ReleasedHistory(History):
    """A repository that a release's programs keep, until ``release`` is emptied."""

    release: str = ""

    def run_release(self, script):
        self.server.shell(PYTHON, f"{SCRIPTS[self.release][0]}\n{textwrap.dedent(script)}")

    def take(self, kind):
        if self.release:
            self.run_release(SCRIPTS[self.release][1].format(kind=kind))
        else:
            super().take(kind)


@pytest.fixture(scope="module")
def image(mask_image):
    with _losses.built_image(mask_image, "citadelle-compat:test") as name:
        yield name


@pytest.fixture
def history(image, release):
    """A full backup that the release has taken."""
    copy_disk = Tmpfs(COPY, UID[Role.COPY], "size=200m")
    with _local_repository.started(image, more_mounts=[copy_disk]) as server:
        _releases.install_programs(release, server.container, PROGRAMS)
        found = ReleasedHistory(server, release=release)
        found.start()
        yield found


@pytest.mark.parametrize("release", SCRIPTS)
def test_backups_and_their_copy_go_on_and_restore_a_lost_site(history, release):
    """The copy receives a later backup; then it is fetched as the release wrote it."""
    history.change_timeline()
    history.backup("incr")
    history.run_release(SCRIPTS[release][2])
    labels = history.files(BACKUPS)
    folders = history.files("*[0-9]", COPY)
    first, _, last = history.instants
    history.server.shell(f"tar -C {COPY} -cf {HOME}/copy.tar .")
    history.release = ""

    assert history.listed() == set(history.instants)
    history.backup("incr")
    history.copy()
    assert history.verify()
    state = history.state()
    everything = f"{SEGMENTS} {BACKUPS}/backup.manifest"

    assert [(backup["type"], backup["damage"]) for backup in state["backups"]] == [
        ("full", ""),
        ("incr", ""),
        ("incr", ""),
    ]
    assert history.files(BACKUPS)[:2] == labels
    assert (state["gaps"], state["copies"]["sftp"]["lost"]) == ([], [])
    assert history.files("*[0-9]", COPY) == folders
    assert history.copied(everything) == history.files(everything)
    history.require_restores(history.instants[-1:])

    history.server.shell(f"cd {COPY}; rm -r ./*; tar -xf {HOME}/copy.tar")
    history.fetch()
    assert history.files(BACKUPS) == labels
    history.require_restores([first, last])


@pytest.mark.parametrize("release", ["1.3.0"])
def test_archive_keeps_its_expiry_date_and_opens(history):
    server = history.server
    recipient = server.shell("age-keygen --output=/tmp/identity; age-keygen -y /tmp/identity")
    history.run_release(WRITE_ARCHIVE.format(recipient=recipient.strip()))

    (archive,) = json.loads(history.python(READ_ARCHIVES))

    assert (archive["period"], archive["expires"], archive["damage"]) == (
        "2026-01",
        "2036-01-01",
        "",
    )
    assert "COPY public.steps (n) FROM stdin;\n0\n" in server.shell(OPEN_ARCHIVE, archive["path"])
