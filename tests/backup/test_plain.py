"""Test the exit path of docs/restauration.md: a backup restores with Debian's packages alone."""

from citadelle.backup import backups
from citadelle.backup.restore_source import Source
from citadelle.base.workspace import ROOT
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.deploy import images
from citadelle.shared.repository_layout import REPOSITORY_PATH
from tests.backup._repository import sql, take
from tests.confined import labels

# This first removes the project's additions, and pgAudit, from a throwaway container.
OPEN = """
cd /usr/lib/postgresql/17
mv bin/postgres.distrib bin/postgres
rm -r lib/announce.so lib/read_hook.so lib/pgaudit.so /usr/local/lib/citadelle /opt/patroni
runuser -u postgres -- sh -c "$0" sh "$1" /tmp/data "$2" "$3" >&2
psql --host=/tmp/data -qAt -U "$4" "$5" -c 'INSERT INTO leaving VALUES (3)' \\
    -c 'CREATE TABLE after AS TABLE leaving' -c 'SELECT array_agg(n ORDER BY n) FROM after'
"""


def test_backup_opens_without_anything_of_ours(arena):
    """One row comes from the backup, one from the later WAL, and one is written afterwards."""
    s = arena.settings
    sql(arena, "CREATE TABLE leaving AS SELECT 1 AS n")
    label = take(arena, "incr")["label"]
    sql(arena, "INSERT INTO leaving VALUES (2)")
    backups.flush(arena)
    timeline = next(m.timeline for m in Patroni(arena).members() if m.role == "leader")
    volumes = [
        f"--volume={v}:{REPOSITORY_PATH}/{part}:ro" for part, v in Source(arena).volumes.items()
    ]
    script = (ROOT / "docs/exemples/sans-citadelle.sh").read_text()
    search = f"--env=PGOPTIONS=-c search_path={sql(arena, 'SELECT current_schema')}"

    said = engine.cli.docker(
        *("run", "--rm", "-i", "--network=none", "--user=0", search, *volumes, *labels(arena)),
        *(
            "--entrypoint=sh",
            images.name(arena.topology, "pg"),
            "-ec",
            OPEN,
            script,
            REPOSITORY_PATH,
        ),
        *(label, str(timeline), s.postgres_user, s.app_database),
        stdin=s.backup_key.reveal().encode(),
    )

    assert said == "{1,2,3}\n"
    sql(arena, "DROP TABLE leaving")
