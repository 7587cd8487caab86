"""Run PostgreSQL, a pgBackRest repository and the restore programs in one container."""

import json
from contextlib import contextmanager
from dataclasses import dataclass

from citadelle.clients import engine, pgbackrest
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Tmpfs, Volume
from citadelle.databases.dump.source import Source
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.data_paths import PGDATA, REPLAY_FOLDER
from citadelle.shared.repository_layout import REPOSITORY_PATH
from tests import standalone

HOME, COPY_PORT, SECONDS = "/var/lib/postgresql", 5433, 1800
PRIMARY = f"{HOME}/primary"
# Archiving waits while this file exists.
PAUSE = "/tmp/pause"
START = f"""
initdb --no-sync --auth=trust --encoding=UTF8 --data-checksums {PRIMARY} > /dev/null
cat > /etc/citadelle/restore.conf <<END
hba_file = '{PRIMARY}/pg_hba.conf'
ident_file = '{PRIMARY}/pg_ident.conf'
port = {COPY_PORT}
hot_standby = off
shared_buffers = 64MB
allow_in_place_tablespaces = on
END
echo least=2 most=8 > /etc/citadelle/processes.conf
touch {PAUSE}
push='while [ -e {PAUSE} ]; do sleep 0.1; done; sh /tmp/pgbackrest.sh archive-push %p'
postgres.distrib -D {PRIMARY} --fsync=off --autovacuum=off \
  --archive-mode=on --archive-command="$push" &
while :; do sleep 3600; done
"""
NEW_STANZA = f"""
cat > /etc/citadelle/pgbackrest-$1.conf <<END
[global]
repo1-path={REPOSITORY_PATH}
repo1-cipher-type=aes-256-cbc
repo1-cipher-pass=key-of-$1
repo1-bundle=y
repo1-block=y
compress-type=zst
start-fast=y
archive-copy=y
log-level-file=off
[$1]
pg1-path={PRIMARY}
END
command="pgbackrest --config=/etc/citadelle/pgbackrest-$1.conf --stanza=$1"
$command stanza-create
echo "$command" '"$@"' > /tmp/pgbackrest.sh
printf '[global]\nrepo1-path=%s\n' "$1" > /etc/citadelle/pgbackrest.conf
rm -f {PAUSE}
"""
STOP_COPY = f"[ ! -e {PGDATA}/postmaster.pid ] || pg_ctl stop -D {PGDATA}"


@dataclass(frozen=True)
class LocalRepository:
    """The container, whose primary and restored copy listen on different ports."""

    container: str

    def shell(self, script, *arguments):
        """Run a script, and return its output."""
        argv = ("sh", "-euc", script, "sh", *arguments)
        return engine.execute(self.container, *argv, seconds=SECONDS)

    def primary(self, database="postgres"):
        """Return a database of the primary."""
        return Source(self.container, database)

    def copy(self, database):
        """Return a database of the restored copy."""
        return Source(self.container, database, port=COPY_PORT)

    def pgbackrest(self, arguments):
        """Run pgBackRest on the current stanza."""
        return self.shell(f"sh /tmp/pgbackrest.sh {arguments}")

    def plan(self, *databases, target=None):
        """Return the plan for these databases, or else for the whole cluster."""
        options = {"target": target}
        if databases:
            options["only"] = {"databases": databases, "superuser": "postgres"}
        output = self.shell('"$@"', *pgbackrest.program("restore/planner"), json.dumps(options))
        return json.loads(output)["plan"]

    def erase_copy(self):
        """Erase the restored data, and the record of their progress."""
        self.shell(f"find {PGDATA} {REPLAY_FOLDER} -mindepth 1 -delete")

    @contextmanager
    def restored(self, plan):
        """Run replay.py on what is already there, and yield the rows that it has printed."""
        argv = (*pgbackrest.program("restore/replay"), json.dumps(plan))
        with jobs.reports(engine.exec_command(self.container, *argv)) as output:
            rows = []
            for row in output:
                rows.append(row)
                if "error" in row:
                    break
            try:
                yield rows
            finally:
                self.shell(STOP_COPY)


@contextmanager
def started(image, free="2g", more_mounts=()):
    """Yield a repository without a backup; ``free`` is the space that replay.py sees."""
    owner = UID[Role.COPY]
    mounts = [
        Volume("", HOME),
        Tmpfs("/etc/citadelle", owner),
        Tmpfs(REPOSITORY_PATH, owner),
        Tmpfs(REPLAY_FOLDER, owner, f"size={free}"),
        *more_mounts,
    ]
    with standalone.postgresql(image, START, mounts) as container:
        repository = LocalRepository(container)
        repository.shell(NEW_STANZA, "main")
        yield repository
