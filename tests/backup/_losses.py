"""Damage a real repository and shift its clocks, between backups, expiries and copy passes."""

import json
import textwrap
import time
from contextlib import contextmanager
from dataclasses import dataclass, field

from citadelle.backup import repository
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.deploy.images.image_build import BUILD_SECONDS
from citadelle.shared.repository_layout import REPOSITORY_PATH
from tests.backup._local_repository import HOME, PAUSE, PRIMARY, LocalRepository

COPY, SNAPSHOT = f"{HOME}/copy", f"{HOME}/snapshot"
HOUR, DAY = 3600, 86400
# These files hold the seconds by which each clock is ahead.
PRIMARY_CLOCK, REPOSITORY_CLOCK = "/tmp/primary-clock", "/tmp/repository-clock"
# An archived file is dated by the repository's clock.
PUSH = f"""
unset LD_PRELOAD
pgbackrest --config=/etc/citadelle/pgbackrest-main.conf --stanza=main "$@" || exit
[ "$1" = archive-push ] || exit 0
find {REPOSITORY_PATH}/archive -name "${{2##*/}}*" \\
  -exec touch --date="$(cat {REPOSITORY_CLOCK}) seconds" {{}} +
"""
SET_UP = f"""
mkdir -p {COPY}
printf '[copie]\ntype = alias\nremote = {COPY}\n' > /etc/citadelle/rclone.conf
printf 'repo1-retention-full=1\n[main]\n' >> /etc/citadelle/pgbackrest.conf
date +%s > {REPOSITORY_PATH}/backup/main/made
echo +0 | tee {PRIMARY_CLOCK} > {REPOSITORY_CLOCK}
echo "$1" > /tmp/pgbackrest.sh
"""
RESTART = f"""
pg_ctl stop -D {PRIMARY} > /dev/null
[ "$1" = primary ] || touch {PRIMARY}/standby.signal
LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketime.so.1) FAKETIME_TIMESTAMP_FILE={PRIMARY_CLOCK} \\
  FAKETIME_NO_CACHE=1 DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 \\
  pg_ctl restart -D {PRIMARY} --log=/tmp/primary.log > /dev/null 2>&1
[ "$1" = primary ] || pg_ctl promote -D {PRIMARY} > /dev/null
"""
IMPORTS = f"""
import datetime, json, pathlib, time
from backup import keeper
from backup.copies import fetch, repair, stanza_passes, status, target
from backup.repository import clocks, contents, copy_reports, integrity, migration, relist
from backup.repository import retention, take
contents.COPIES = copy_reports.COPIES = pathlib.Path("/tmp")
contents.IN_FLIGHT_SECONDS = 0
true_time, ahead = time.time, float(pathlib.Path("{REPOSITORY_CLOCK}").read_text())
time.time = lambda: true_time() + ahead
now = datetime.datetime.fromtimestamp(time.time(), datetime.UTC)
"""
COPY_PASS = """
workers = status.Status(contents.COPIES / "sftp.json", ["wal", "backups"])
copier = stanza_passes.StanzaCopier(workers, keep_days=28)
copier.copy_backups(target.Target("sftp", target.own_folder(), "backups"))
copier.copy_wal(target.Target("sftp", target.own_folder(), "wal"))
"""
SEGMENTS, BACKUPS = "archive/main/*/*/????????????????????????-*", "backup/main/[0-9]*"
WAITING = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$';"
RECIPE = """
FROM {}
USER root
RUN apt-get update && apt-get install -y rclone libfaketime
USER postgres
"""


@contextmanager
def built_image(base, name):
    """Yield PostgreSQL's image, with rclone and a library that shifts the clock."""
    recipe = RECIPE.format(base).encode()
    engine.cli.docker("build", f"--tag={name}", "-", stdin=recipe, seconds=BUILD_SECONDS)
    try:
        yield name
    finally:
        engine.images.remove(name)


@dataclass
class History:
    """A repository and its copy. Row N of the table was committed just before instant N."""

    server: LocalRepository
    instants: list[float] = field(default_factory=list)
    # These instants were restorable at a copy pass, and the retention still covers them.
    promised: set[float] = field(default_factory=set)
    retained_since: float = 0
    # The counted time is this far ahead, as if the machine had run for longer.
    uptime: int = 0

    def start(self):
        self.server.shell(SET_UP, PUSH)
        self.server.shell(RESTART, "primary")
        self.server.primary().ask("CREATE TABLE public.steps (n int);")
        self.backup("full")

    def python(self, script):
        counted = f"""
            from types import SimpleNamespace
            uptime = {self.uptime}
            monotonic = lambda: time.monotonic() + uptime
            clocks.time = SimpleNamespace(time=time.time, monotonic=monotonic)
        """
        text = IMPORTS + textwrap.dedent(counted) + textwrap.dedent(script)
        return self.server.shell('/usr/bin/python3 -c "$1"', text)

    def set_clocks(self, *, primary=None, repository=None):
        """Put clocks these seconds ahead of the true time."""
        for file, seconds in ((PRIMARY_CLOCK, primary), (REPOSITORY_CLOCK, repository)):
            if seconds is not None:
                self.server.shell('echo "$2" > "$1.new"; mv "$1.new" "$1"', file, f"{seconds:+}")

    def run_for(self, hours):
        """Let the keeper and the copy count this time, which leaves the dates as they are."""
        self.python(f"""
            known = contents.state()
            copy = target.Target("sftp", target.own_folder(), "backups")
            for _ in range({hours} + 1):
                retention.ages(known)
                copy.purge_deleted(keep_days=1)
                uptime += {HOUR}
        """)
        self.uptime += hours * HOUR

    def state(self):
        """Return the state that `backup.list` reads."""
        return json.loads(self.python("integrity.check(); print(json.dumps(contents.state()))"))

    def due(self, *schedule):
        return self.python(f"print(keeper.due(contents.state(), {schedule}, now))").strip()

    def labels(self):
        return [backup["label"] for backup in self.state()["backups"]]

    def verify(self):
        """Run a verification; return False if pgBackRest stops at a truncated segment."""
        try:
            self.python("integrity.verify(lambda **_: None)")
        except CitadelleError as error:
            if "est tronqué, et arrête pgBackRest" not in str(error):
                raise
            return False
        return True

    def listed(self):
        spans = repository.read(self.state()).spans()
        return {
            instant
            for instant in self.instants
            if any(span.start.timestamp() <= instant <= span.end.timestamp() for span in spans)
        }

    def write(self):
        """Archive a segment in which an instant lies between two commits."""
        self.commit()
        self.wait_for_archiver()

    def commit(self):
        ask = self.server.primary().ask
        ask(f"INSERT INTO public.steps VALUES ({len(self.instants)});")  # noqa: S608  # a number
        self.instants.append(time.time())
        ask("SELECT pg_current_xact_id();")
        ask("SELECT pg_switch_wal();")

    def wait_for_archiver(self):
        ask = self.server.primary().ask
        wait_until(lambda: None if ask(WAITING) == "0" else "en attente", "WAL", 60, poll=0.05)

    def pause_archiver(self, *, paused):
        self.server.shell(f"touch {PAUSE}" if paused else f"rm {PAUSE}")

    def change_timeline(self):
        self.server.shell(RESTART, "standby")
        self.write()

    def take(self, kind):
        self.python(f"""
            integrity.check()
            take.attempt({kind!r}, [], lambda **_: None)
            retention.ages(contents.state())
        """)

    def backup(self, kind):
        self.take(kind)
        time.sleep(1)  # the end of a backup is dated to the second
        self.write()

    def expire(self, since):
        self.retained_since = since = max(since, self.retained_since)
        self.python(
            f"integrity.check(); retention.DAY_SECONDS = true_time() - {since}; retention.expire()"
        )
        self.promised = {instant for instant in self.promised if instant >= since + 1}

    def copy(self):
        self.promised |= {one for one in self.listed() if one >= self.retained_since + 1}
        self.python(COPY_PASS)

    def repair(self):
        self.python("integrity.check(); repair.repair('sftp', None); relist.relist()")

    def fetch(self):
        """Lose the whole repository, and take its copy."""
        self.server.shell(f"cd {REPOSITORY_PATH}; rm -r archive/* backup/*")
        self.python("fetch.fetch('sftp', '', None); relist.relist()")

    def files(self, pattern, root=REPOSITORY_PATH):
        # ls fails when nothing matches, which is an ordinary result here.
        return self.server.shell(f"cd {root}; ls -d {pattern} 2> /dev/null || true").split()

    def copied(self, pattern):
        return self.files(pattern, f"{COPY}/*[0-9]")

    def delete(self, names):
        self.server.shell(f'cd {REPOSITORY_PATH}; rm -rf "$@"', *names)

    def truncate(self, names, size):
        """Cut files to a size that is given as to `truncate --size`, and keep their dates."""
        script = f"""
            cd {REPOSITORY_PATH}
            for file; do
              touch --reference="$file" /tmp/date
              truncate --size={size} "$file"
              touch --reference=/tmp/date "$file"
            done
        """
        self.server.shell(script, *names)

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
