"""Compare selective restores with a whole restore by stock pgBackRest, in one container.

With CITADELLE_PG_IMAGE, which names a pg image, these tests need no cluster.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from backup.archives import ordering, storage

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump.source import Source
from citadelle.model.parsing.quoting import identifier
from citadelle.recovery.restore import target
from citadelle.shared.data_paths import REPLAY_FOLDER
from tests import standalone
from tests.backup import _local_repository
from tests.backup._local_repository import HOME, NEW_STANZA, PAUSE, PRIMARY

ODD = "é 'x\" \\=y$(z)"
# The database named 20001 is not the one that has this OID.
IN_BACKUP = ("20001", "hashed", ODD, "blue", "green", "replaced", "template")
FILL = "CREATE TABLE public.t AS SELECT n, current_database() FROM generate_series(1, 5000) AS n;"
CHANGE = "UPDATE public.t SET n = -n WHERE n = (SELECT max(n) FROM public.t);"
ROWS = "SELECT count(*), md5(string_agg(t::text, ',' ORDER BY n)) FROM public.t;"
HASH_INDEX = """
CREATE TABLE public.h (k int, n int); CREATE INDEX ON public.h USING hash (k);
INSERT INTO public.h SELECT 1, n FROM generate_series(1, 1000) AS n;
"""
DURING_BACKUP = "CREATE DATABASE during TEMPLATE template STRATEGY file_copy;"
# The VACUUM gives the template a valid pg_filenode.map, even where it is excluded.
AFTER_BACKUP = r"""
\connect template
VACUUM FULL pg_class;
\connect postgres
CREATE DATABASE created TEMPLATE template;
DROP DATABASE replaced;
CREATE DATABASE replaced TEMPLATE green;
CREATE DATABASE link TEMPLATE template STRATEGY file_copy;
CREATE DATABASE chained TEMPLATE link STRATEGY file_copy;
DROP DATABASE link;
DROP DATABASE template;
ALTER DATABASE blue RENAME TO renamed;
ALTER DATABASE green RENAME TO blue;
SET allow_in_place_tablespaces = on;
CREATE TABLESPACE elsewhere LOCATION '';
ALTER DATABASE renamed SET TABLESPACE elsewhere;
"""
AT_TARGET = ("20001", "hashed", ODD, "blue", "renamed", "replaced", "created", "chained", "during")
REPLACE_POSTGRES = """
ALTER DATABASE postgres RENAME TO former;
ALTER DATABASE blue RENAME TO postgres;
"""
STOCK_PORT = 5434
STOCK_RESTORE = f"""
sh /tmp/pgbackrest.sh restore --pg1-path={HOME}/stock --type=time --target="$1" \
  --target-action=promote
postgres.distrib -D {HOME}/stock --port={STOCK_PORT} --hot-standby=off --fsync=off >/dev/null 2>&1 &
until pg_isready --port={STOCK_PORT}; do kill -0 $!; sleep 0.2; done
"""
MAKE_ARCHIVES = f"""
printf %s "$1" > {ordering.ORDERS}
/usr/bin/python3 -c 'from backup.archives import maker; maker.work("postgres")'
"""
LOAD_ARCHIVE = f"""
createdb --port={STOCK_PORT} "$1"
age --decrypt --identity /tmp/identity "{ordering.RESULTS}/$1/{storage.DUMP}" \
  | pg_restore --port={STOCK_PORT} --dbname="$1"
"""


def back_up_during(repository, sql):
    """Take a backup, and run SQL while it waits for its first segment to be archived."""
    repository.shell(f"touch {PAUSE}")
    with ThreadPoolExecutor() as pool:
        backup = pool.submit(repository.pgbackrest, "backup --log-level-console=info > /tmp/backup")
        repository.shell("until grep -qsE 'check archive|ERROR' /tmp/backup; do sleep 0.1; done")
        repository.primary().ask(sql)
        repository.shell(f"rm {PAUSE}")
        backup.result()


@pytest.fixture(scope="module")
def repository(request):
    with _local_repository.started(standalone.pg_image(request), free="512m") as found:
        yield found


@pytest.fixture(scope="module")
def history(repository):
    """Return two moments, and the rows that a whole restore has at the first one.

    The backup is in a former stanza, and the last WAL is in the current one.
    """
    primary = repository.primary()
    for oid, name in enumerate(IN_BACKUP, 20000):
        primary.ask(f"CREATE DATABASE {identifier(name)} OID {oid} STRATEGY file_copy;")
        repository.primary(name).ask(FILL)
    repository.primary("hashed").ask(HASH_INDEX)
    back_up_during(repository, DURING_BACKUP)
    primary.ask(AFTER_BACKUP)
    for name in AT_TARGET:
        repository.primary(name).ask(CHANGE)
    text, moment = primary.ask("SELECT now(), extract(epoch FROM now());").split("|")
    repository.primary("blue").ask(CHANGE)
    repository.pgbackrest("check")
    repository.shell(STOCK_RESTORE, text)
    rows = {
        name: Source(repository.container, name, port=STOCK_PORT).ask(ROWS) for name in AT_TARGET
    }
    repository.shell(NEW_STANZA, "main-20270101-000000")
    repository.primary("hashed").ask("DELETE FROM public.h WHERE n > 900; VACUUM public.h;")
    vacuumed = primary.ask("SELECT extract(epoch FROM now());")
    repository.primary("template1").ask(REPLACE_POSTGRES)
    repository.pgbackrest("check")
    repository.shell(f"pg_ctl stop -D {PRIMARY}")  # the copy of an archive takes its port
    return SimpleNamespace(moment=float(moment), vacuumed=float(vacuumed), rows=rows)


@pytest.fixture(autouse=True)
def _no_copy(repository):
    repository.erase_copy()


def additions(rows):
    """Return the databases that a successful restore added, by their names in the backup."""
    assert rows[-1]["error"] == ""
    return {name for row in rows for name in row.get("databases", ())}


@pytest.mark.parametrize(
    ("wanted", "added"),
    [
        pytest.param(["20001", ODD], set(), id="odd names"),
        pytest.param(["created", "replaced"], set(), id="created or replaced"),
        pytest.param(["renamed"], {"blue"}, id="renamed and moved"),
        pytest.param(["blue"], {"green"}, id="name of another"),
        pytest.param(["chained"], {"template"}, id="copy of a copy"),
        pytest.param(["during"], {"template"}, id="copied during the backup"),
    ],
)
def test_database_has_the_rows_of_a_whole_restore(repository, history, wanted, added):
    with repository.restored(repository.plan(*wanted, target=history.moment)) as rows:
        assert additions(rows) == added
        for name in wanted:
            assert repository.copy(name).ask(ROWS) == history.rows[name]
        with pytest.raises(CitadelleError, match="not a valid data directory"):
            repository.copy("hashed").ask(ROWS)


def test_database_that_stops_the_replay_is_added(repository, history):
    """The VACUUM of a hash index locks a page whose image is not in the WAL."""
    with repository.restored(repository.plan(ODD, target=history.vacuumed)) as rows:
        assert additions(rows) == {"hashed"}
        assert repository.copy(ODD).ask(ROWS) == history.rows[ODD]


def test_copy_that_does_not_open_becomes_whole(repository, history):
    """At the end of the WAL, `postgres` is an excluded database."""
    with repository.restored(repository.plan("hashed")) as rows:
        assert additions(rows) == {*IN_BACKUP} - {"hashed"}
        assert repository.copy("hashed").ask(ROWS) == history.rows["hashed"]


def test_partial_copy_is_resumed_then_completed(repository, history):
    plan = repository.plan("blue", target=history.moment)
    with repository.restored(plan) as rows:
        assert additions(rows) == {"green"}
    with repository.restored(plan) as rows:
        assert {row["phase"] for row in rows[:-1]} == {"wal"}
        assert repository.copy("blue").ask(ROWS) == history.rows["blue"]
    with repository.restored(target.including(plan, ODD)) as rows:
        assert additions(rows) == set()
        assert repository.copy(ODD).ask(ROWS) == history.rows[ODD]
    whole = target.including(plan, "")
    with repository.restored(whole):
        assert {name: repository.copy(name).ask(ROWS) for name in AT_TARGET} == history.rows
    assert 1.5 * plan["size"] < whole["size"] == repository.plan()["size"]


def test_archives_come_from_a_partial_copy(repository, history):
    key = repository.shell("age-keygen | tee /tmp/identity | age-keygen -y").strip()
    period = {"start": history.moment, "end": history.vacuumed, "pitr": True}
    orders = [{"name": f"of_{name}", "database": name, **period} for name in ("blue", "created")]
    request = {"orders": orders, "recipients": [key], "citadelle": "1.4.0", "reserve": 0}

    log = repository.shell(MAKE_ARCHIVES, json.dumps(request))

    assert "adding ['green']" in log
    for order in orders:
        repository.shell(LOAD_ARCHIVE, order["name"])
        loaded = Source(repository.container, order["name"], port=STOCK_PORT)
        assert loaded.ask(ROWS) == history.rows[order["database"]]


def test_restore_stops_before_the_disk_is_full(repository, history):
    """First the database to add does not fit in the 512 MiB, then the reserve itself does not."""
    plan = repository.plan("blue", target=history.moment)
    [green] = [one for one in plan["excluded"].values() if one["name"] == "green"]
    green["size"] = 500 << 20

    with repository.restored(plan) as rows:
        assert (rows[-2]["phase"], rows[-1]["full"]) == ("widen", True)
    repository.shell(f"fallocate --length 500M {REPLAY_FOLDER}/filler")
    with repository.restored(plan) as rows:
        assert (rows[-2]["phase"], rows[-1]["full"]) == ("wal", True)
