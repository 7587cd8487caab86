"""Test that the repository makes an archive by itself, which age and pg_restore alone open."""

import hashlib
import json
from pathlib import PurePosixPath

import pyrage
import pytest

from citadelle.backup.restore_source import Source
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, pgbackrest
from citadelle.deploy import images
from tests.backup._repository import PLACE, damaged, refused, shell, sql, take
from tests.busy._operations import succeed
from tests.confined import labels

IDENTITY = pyrage.x25519.Identity.generate()
# The audited table gives the database an event trigger that no other server could restore.
DECLARED = """
archive_recipients: [{}]
databases:
  {}:
    archives: {{monthly: 2, yearly: 1}}
    settings: {{work_mem: 5MB}}
    trace_writes: [public.archived]
"""
# All that the project adds to Debian's packages is removed from a throwaway container.
STRIP = """
cd /usr/lib/postgresql/17
mv bin/postgres.distrib bin/postgres
rm -r lib/announce.so lib/read_hook.so lib/pgaudit.so /usr/local/lib/citadelle /opt/patroni
runuser -u postgres -- bash -euo pipefail -c "$0" bash "$@"
"""
OPEN = """
cd "$(mktemp -d)"
export PATH=/usr/lib/postgresql/17/bin:$PATH PGHOST=$PWD
cat > key
initdb --no-sync --encoding=UTF8 data >&2
pg_ctl -D data -l log -o "-k $PWD -h ''" start >&2
age -d -i key "$1.roles.age" | psql -q -v ON_ERROR_STOP=1 >&2
age -d -i key "$1" | pg_restore --create --exit-on-error --dbname postgres
psql -At "$2" -c 'TABLE public.archived' -c 'SHOW work_mem' \\
    -c "SELECT tableowner FROM pg_tables WHERE tablename = 'archived'" \\
    -c 'SELECT count(rolpassword) FROM pg_authid'
"""
RULES = f"cat {PLACE}/backup/archives/regles/* || true"


@pytest.fixture(scope="module")
def archive(arena):
    """The first archive of the application's database, which then stops declaring any."""

    def missing():
        state = pgbackrest.state(arena.topology)
        return None if state["archives"] else str(state["missing_archives"])

    file = arena.home.databases
    before = file.read_bytes() if file.exists() else None
    sql(arena, "CREATE TABLE public.archived AS SELECT 'Dupont' AS nom")
    file.write_text(DECLARED.format(IDENTITY.to_public(), arena.settings.app_database))
    try:
        succeed(arena, "up")
        wait_until(lambda: None if shell(arena, RULES) else "aucune", "Règle des archives", 60)
        take(arena, "incr")
        wait_until(missing, "Archive", 240)
    finally:
        file.unlink() if before is None else file.write_bytes(before)
        succeed(arena, "up")
        sql(arena, "DROP TABLE public.archived")
    return json.loads(succeed(arena, "backup.list", "--json"))["archives"][0]


def test_archive_is_listed_with_its_last_rule(arena, archive):
    """Its database no longer declares one."""
    assert (archive["database"], archive["damage"]) == (arena.settings.app_database, "")
    assert archive["expires"] > archive["instant"]
    assert "Expire le" in succeed(arena, "backup.list")


def test_age_and_pg_restore_alone_open_it(arena, archive):
    """Its rows, settings and owners come back, and no password does."""
    volume = f"--volume={Source(arena).volumes['backup']}:{PLACE}/backup:ro"
    said = engine.cli.docker(
        *("run", "--rm", "-i", "--network=none", "--user=0", volume, *labels(arena)),
        *("--entrypoint=sh", images.name(arena.topology, "pg"), "-ec", STRIP, OPEN),
        *(archive["path"], archive["database"]),
        stdin=f"{IDENTITY}\n".encode(),
    )

    assert said.split() == ["Dupont", "5MB", arena.settings.app_user, "0"]


def test_verify_finds_changed_bytes(arena, archive):
    """The file keeps its size."""
    with damaged(arena, archive["path"], "shred --exact --iterations=1"):
        assert "n'a plus sa somme de contrôle" in refused(arena, "backup.verify", code=1)
    succeed(arena, "backup.verify")


def test_export_has_the_archive_and_its_rule(arena, archive, tmp_path):
    """They are plain files there."""
    succeed(arena, "backup.export", "--to", str(tmp_path))
    (file,) = tmp_path.glob(f"*/depot/{PurePosixPath(archive['path']).relative_to(PLACE)}")

    assert hashlib.sha256(file.read_bytes()).hexdigest() == archive["sha256"]
    assert len([*file.parent.iterdir()]) == 3
    assert any(file.parents[1].glob("regles/*.json"))
