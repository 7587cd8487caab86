"""Damage a real repository between backups, expiries and copy passes, inside one container."""

import json
import textwrap
import time
from dataclasses import dataclass, field

from citadelle.backup import repository
from citadelle.backup.restore_source import REPOSITORY_PATH
from citadelle.base.progress import wait_until
from tests.backup._local_repository import HOME, LocalRepository

COPY, SNAPSHOT = f"{HOME}/copy", f"{HOME}/snapshot"
SET_UP = f"""
mkdir -p {COPY}
printf '[copie]\ntype = alias\nremote = {COPY}\n' > /etc/citadelle/rclone.conf
echo repo1-retention-full=1 >> /etc/citadelle/pgbackrest.conf
date +%s > {REPOSITORY_PATH}/backup/main/made
"""
IMPORTS = """
import datetime, json, time
from backup import keeper
from backup.copies import repair, stanza_passes, status, target
from backup.repository import contents, integrity, relist, retention, take
contents.COPIES = contents.Path("/tmp")
contents.IN_FLIGHT_SECONDS = 0
"""
COPY_PASS = """
workers = status.Status(contents.COPIES / "sftp.json", ["wal", "backups"])
copier = stanza_passes.StanzaCopier(workers, keep_days=28)
copier.copy_backups(target.Target("sftp", target.own_folder(), "backups"))
copier.copy_wal(target.Target("sftp", target.own_folder(), "wal"))
"""
SEGMENTS, BACKUPS = "archive/main/*/*/????????????????????????-*", "backup/main/[0-9]*"
WAITING = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$';"


@dataclass
class History:
    """A repository and its copy. Row N of the table was committed just before instant N."""

    server: LocalRepository
    instants: list[float] = field(default_factory=list)
    # These instants were restorable at a copy pass, and the retention still covers them.
    promised: set[float] = field(default_factory=set)
    retained_since: float = 0

    def start(self):
        self.server.shell(SET_UP)
        self.server.primary().ask("CREATE TABLE public.steps (n int);")
        self.backup("full")

    def python(self, script):
        return self.server.shell('/usr/bin/python3 -c "$1"', IMPORTS + textwrap.dedent(script))

    def state(self):
        """Return the state that `backup.list` reads."""
        return json.loads(self.python("integrity.check(); print(json.dumps(contents.state()))"))

    def due(self):
        return self.python(
            "print(keeper.due(contents.state(), [], datetime.datetime.now()))"
        ).strip()

    def listed(self):
        spans = repository.read(self.state()).spans()
        return {
            instant
            for instant in self.instants
            if any(span.start.timestamp() <= instant <= span.end.timestamp() for span in spans)
        }

    def write(self):
        """Archive a segment in which an instant lies between two commits."""
        ask = self.server.primary().ask
        ask(f"INSERT INTO public.steps VALUES ({len(self.instants)});")  # noqa: S608  # a number
        self.instants.append(time.time())
        ask("SELECT pg_current_xact_id();")
        ask("SELECT pg_switch_wal();")
        wait_until(lambda: None if ask(WAITING) == "0" else "en attente", "WAL", 60, poll=0.05)

    def backup(self, kind):
        kind = self.python(f"integrity.check(); print(take._kind({kind!r}))").strip()
        self.server.pgbackrest(f"--type={kind} --no-expire-auto backup")
        time.sleep(1)  # the end of a backup is dated to the second
        self.write()

    def expire(self, since):
        self.retained_since = since = max(since, self.retained_since)
        self.python(
            f"integrity.check(); retention.DAY_SECONDS = time.time() - {since}; retention.expire()"
        )
        self.promised = {instant for instant in self.promised if instant >= since + 1}

    def copy(self):
        self.promised |= {one for one in self.listed() if one >= self.retained_since + 1}
        self.python(COPY_PASS)

    def repair(self):
        self.python("integrity.check(); repair.repair('sftp', None); relist.relist()")

    def files(self, pattern, root=REPOSITORY_PATH):
        # ls fails when nothing matches, which is an ordinary result here.
        return self.server.shell(f"cd {root}; ls -d {pattern} 2> /dev/null || true").split()

    def copied(self, pattern):
        return self.files(pattern, f"{COPY}/*[0-9]")

    def delete(self, names):
        self.server.shell(f'cd {REPOSITORY_PATH}; rm -rf "$@"', *names)

    def take_snapshot(self):
        self.server.shell(f"tar -C {REPOSITORY_PATH} -Hposix --exclude=write.lock -cf {SNAPSHOT} .")

    def roll_back(self):
        self.server.shell(f"cd {REPOSITORY_PATH}; rm -r archive backup; tar -xpf {SNAPSHOT}")

    def require_restores(self, instants):
        for instant in sorted(instants):
            plan = self.server.plan(target=instant)
            with self.server.restored(plan) as rows:
                assert rows[-1]["error"] == ""
                count = self.server.copy("postgres").ask("SELECT count(*) FROM public.steps;")
            assert int(count) == self.instants.index(instant) + 1
