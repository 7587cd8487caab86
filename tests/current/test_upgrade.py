"""Test the upgrade from PostgreSQL 17 to 18 under client load, and the rollback to 17."""

from __future__ import annotations

from collections.abc import Iterator
from unittest.mock import Mock

import pytest

from citadelle.apply import startup
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import connect, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import collations
from citadelle.lab import restore_drill
from citadelle.lab.load import load
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.observe.operations import upgrade_state
from citadelle.recovery.restore import side_copy
from citadelle.recovery.upgrade import pg_upgrade, relaunch, upgrade
from tests.operator import invoke
from tests.resilience._clients import served

# Clients stay connected for the whole load, since a new login could time out during the pause.
STAY_SECONDS = 600
FILL = """
CREATE EXTENSION IF NOT EXISTS pg_trgm;
CREATE EXTENSION IF NOT EXISTS pgcrypto;
CREATE TABLE dossiers AS SELECT n, md5(n::text) AS nom FROM generate_series(1, 1500000) AS n;
CREATE INDEX ON dossiers (nom);
CREATE INDEX ON dossiers USING gin (nom gin_trgm_ops) WHERE n < 1000;
SELECT lo_from_bytea(4242, 'une image');
"""
# The function of this index works for the application, and fails under psql.
BROKEN = """
CREATE TABLE pieges AS SELECT 'un' AS nom;
CREATE FUNCTION ouvert(texte text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('application_name') = 'psql' THEN RAISE 'piège'; END IF;
    RETURN texte;
END $$;
CREATE INDEX piege ON pieges (ouvert(nom));
"""
READ = """
SELECT (SELECT count(*) FROM dossiers), (SELECT nom FROM dossiers WHERE nom > 'fff' ORDER BY nom
LIMIT 1), convert_from(lo_get(4242), 'UTF8'), current_setting('server_version_num')::int / 10000;
"""

# 17.12 records a column option that Debian's PostgreSQL 18, three months older, refuses. Data
# written by 17.11 do not have it.
AS_BEFORE = """
SET allow_system_table_mods = on;
UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text LIKE '%pg_attver%';
"""


def read(arena: Cluster) -> tuple[object, ...]:
    """Return the data that the application reads, followed by the major version."""
    cluster = Cluster.load(arena.home)
    with connect.connection(cluster, "pooled") as connection:
        return connection.execute(READ).fetchone() or ()


def remove_column_versions(arena: Cluster) -> None:
    """Make the data what 17.11 would have left."""
    leader = str(Patroni(arena).leader())
    for database in ("postgres", "template1", arena.settings.app_database):
        postgres.run_sql(arena.topology, leader, AS_BEFORE, database=database)


def now(cluster: Cluster) -> str:
    """Return the primary's time, as `restore --to` takes it."""
    local = f"now() AT TIME ZONE '{cluster.settings.time_zone}'"
    query = f"SELECT to_char({local}, 'YYYY-MM-DD HH24:MI:SS');"
    return postgres.run_sql(cluster.topology, str(Patroni(cluster).leader()), query).strip()


def version_restored_aside(cluster: Cluster, moment: str) -> str:
    """Restore a moment beside the cluster, and return the major version that opens it."""
    try:
        done = invoke(cluster.home, "restore", "--aside", "--to", moment, seconds=900)
        assert done.returncode == 0, done.stdout + done.stderr
        version = "SELECT current_setting('server_version_num')::int / 10000;"
        return side_copy.copy_of(cluster).sql(version, cluster.settings.app_database).strip()
    finally:
        side_copy.drop(cluster)


def assert_backups_pass(cluster):
    """A change of major version ends a restorable period, but no WAL is missing."""
    done = invoke(cluster.home, "backup.verify")
    assert done.returncode == 0, done.stdout + done.stderr


def test_unsafe_version_is_refused(arena: Cluster) -> None:
    """Debian's PostgreSQL 18 lacks fixes that its 17 has. The next tests disable this check."""
    with pytest.raises(CitadelleError, match="corrections"):
        upgrade.run(Cluster.load(arena.home), "18", Steps())


@pytest.fixture(scope="module")
def filled(arena: Cluster) -> Iterator[tuple[object, ...]]:
    """Fill the database and yield its contents, while any PostgreSQL 18 is accepted as safe."""
    with connect.connection(arena, "rw") as connection:
        connection.execute(FILL)
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(upgrade_state.FIXED, "18", 0)
        yield read(arena)


def test_rehearsal_touches_nothing(arena: Cluster, filled: tuple[object, ...]) -> None:
    """Only a copy is upgraded, while the cluster keeps serving."""
    remove_column_versions(arena)
    print(upgrade.rehearse(Cluster.load(arena.home), "18", Steps()))

    assert read(arena) == filled
    assert status.observe(Cluster.load(arena.home)).problems() == []


def test_version_changes_under_load(
    arena: Cluster, filled: tuple[object, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Pooled clients wait without an error, and the data are intact and can be restored."""
    before = now(arena)
    # Clients wait only as long as the poolers hold them (docs/mises-a-jour.md).
    monkeypatch.setattr(load, "ANSWER_SECONDS", relaunch.HOLD_SECONDS)
    announced = []
    with served(arena, STAY_SECONDS) as (writers, readers):
        remove_column_versions(arena)
        upgrade.run(Cluster.load(arena.home), "18", Steps(), announced.append)

    assert arena.settings.app_database in announced[0]
    after = Cluster.load(arena.home)
    print(writers.result.longest_gap_seconds, readers.result.longest_gap_seconds)
    assert (writers.result.errors, readers.result.errors) == ((), ())
    assert (writers.result.verdict.lost, writers.result.verdict.phantom) == (0, 0)
    assert read(arena) == (*filled[:-1], 18)
    assert status.observe(after).problems() == []
    assert_backups_pass(after)
    assert restore_drill.run(after, Steps()).problems == []
    assert version_restored_aside(after, before) == "17"


def test_application_s_mistake_stops_nothing(arena: Cluster, filled: tuple[object, ...]) -> None:
    """Statistics that cannot be computed are reported instead of stopping the upgrade."""
    cluster = Cluster.load(arena.home)
    with connect.connection(cluster, "rw") as connection:
        connection.execute(BROKEN)
    failures = pg_upgrade.update_and_analyze(collations.on_primary(cluster))
    with connect.connection(cluster, "rw") as connection:
        connection.execute("DROP TABLE pieges")

    assert [line.partition(" : ")[0] for line in failures] == [cluster.settings.app_database]


def test_way_back(arena: Cluster, filled: tuple[object, ...]) -> None:
    """An interrupted rollback resumes, and returns to the data from before the upgrade."""
    cluster = Cluster.load(arena.home)
    with connect.connection(cluster, "rw") as connection:
        connection.execute("DELETE FROM dossiers")
    with pytest.MonkeyPatch.context() as cut:
        cut.setattr(startup, "start_primary", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            upgrade.roll_back(cluster, Steps())
    with pytest.raises(CitadelleError, match="invoke upgrade --back"):
        startup.start(Cluster.load(arena.home), Steps())
    upgrade.roll_back(Cluster.load(arena.home), Steps())

    after = Cluster.load(arena.home)
    assert read(arena) == filled
    assert status.observe(after).problems() == []
    assert_backups_pass(after)
    assert restore_drill.run(after, Steps()).problems == []
