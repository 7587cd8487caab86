"""Work that goes by batches misses no table; CITADELLE_PG_IMAGE spares the cluster.

bench_large_schema.py gives the times.
"""

# ruff: noqa: S608  # the SQL is made of constants

from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases import declared, every_database
from citadelle.deploy import render
from citadelle.model.catalog import Database
from citadelle.observe import doctor_sequences
from citadelle.recovery.upgrade import pg_upgrade
from tests.databases._pair import CLEAN_UP, PREPARE
from tests.databases._remedies import advised
from tests.databases._server import BASE, OWNER

PARTITIONED = """
CREATE TABLE p (id int) PARTITION BY LIST (id);
CREATE TABLE p1 PARTITION OF p DEFAULT PARTITION BY LIST (id);
CREATE TABLE p11 PARTITION OF p1 DEFAULT;
"""
# This stands for a source whose lock table is small. The scripts take up to three locks a table.
FEW_LOCKS = """
CREATE FUNCTION public.few_locks() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
  ASSERT (SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()) < 1600, 'too many locks';
END $$;
CREATE EVENT TRIGGER few_locks ON ddl_command_end EXECUTE FUNCTION public.few_locks();
"""
WHOLE_ROWS = "SELECT count(*) FROM pg_class WHERE relreplident = 'f'"


def repeated(statement, times):
    """Return SQL that runs a statement with each number in place of %s."""
    return f"SELECT format($${statement}$$, n) FROM generate_series(1, {times}) n \\gexec\n"


def test_source_is_prepared_and_cleaned_with_few_locks_despite_an_interruption(pair):
    source = pair.there
    source.as_owner(repeated("CREATE TABLE t%s (id int)", 1200))
    source.sql(FEW_LOCKS)

    for script, expected in ((PREPARE, "1200"), (CLEAN_UP, "0")):
        holder = source.hold("BEGIN; LOCK public.t700 IN ACCESS SHARE MODE")
        with pytest.raises(CitadelleError, match="lock timeout"):
            source.sql(script)
        source.end(holder)
        # A table that is published without its identity would refuse this.
        source.as_owner(repeated("DELETE FROM t%s", 1200))

        source.sql(script)
        assert source.sql(WHOLE_ROWS) == expected
        assert source.sql("SELECT count(*) FROM pg_publication_rel") == expected


def test_cutover_sets_every_sequence(pair):
    pair.create(repeated("CREATE SEQUENCE s%s", 250))
    pair.there.as_owner(repeated("SELECT setval('s%s', %1$s)", 250))
    pair.there.sql(PREPARE)
    pair.begin()

    assert pair.finish() == []
    same = "SELECT count(*) FROM pg_sequences WHERE sequencename = 's' || last_value"
    assert pair.here.sql(same) == "250"


def test_late_sequence_is_named_in_each_range(server):
    late = "CREATE TABLE {0} (id serial PRIMARY KEY); INSERT INTO {0} VALUES (1);"
    # The sequences of b and c are the last of one range and the first of the next.
    between = repeated("CREATE SEQUENCE s%s", 1997)
    server.as_owner(late.format("a") + between + "".join(map(late.format, "bcd")))

    assert len(advised(server, doctor_sequences.late_sequences)) == 4


def test_profile_gets_its_privileges_on_every_table_and_sequence(server):
    server.as_owner(repeated('CREATE TABLE "t, %s" (id serial)', 60))
    server.sql("CREATE ROLE writer;" + declared.grants_sql(OWNER, "writer", writes=True))

    granted = """
        SELECT count(*) FROM pg_class WHERE relnamespace = 'public'::regnamespace AND CASE relkind
        WHEN 'S' THEN has_sequence_privilege('writer', oid, 'USAGE')
        ELSE has_table_privilege('writer', oid, 'DELETE') END"""
    assert server.sql(granted) == "120"


def test_trace_follows_partitions_without_reading_the_whole_catalog(server):
    server.as_owner(PARTITIONED + repeated("CREATE VIEW v%s AS SELECT", 2000))
    audited = Database(BASE, OWNER, audited=(("public.p", "SELECT"), ("public.absent", "INSERT")))
    roles = SimpleNamespace(
        postgres_user="postgres", pgbouncer_auth_user="pooler", monitoring_user="monitor"
    )
    server.sql("CREATE ROLE citadelle_audit; CREATE ROLE pooler; CREATE ROLE monitor; ANALYZE;")
    server.sql(render.template("postgresql/base.sql.j2", s=roles, d=audited, settings=""))

    read = "SELECT pg_stat_get_xact_tuples_returned('pg_class'::regclass);"
    revoke = "REVOKE ALL ON p11 FROM citadelle_audit;"
    before, after = server.as_owner(f"BEGIN; {read} {revoke} {read} COMMIT").split()

    assert int(after) - int(before) < 2000
    assert (
        server.sql("SELECT has_table_privilege('citadelle_audit', 'public.p11', 'SELECT')") == "t"
    )


def test_upgrade_analyzes_every_table_and_reports_each_batch(server):
    server.as_owner(PARTITIONED + repeated("CREATE TABLE t%s (id int)", 1000))
    reported = []

    run = every_database.on_node(server, "pg1", 600)
    assert pg_upgrade.update_and_analyze(run, reported.append) == []

    assert server.sql("SELECT count(last_analyze) FROM pg_stat_user_tables") == "1003"
    assert f"{BASE} : lot 2 sur 2" in reported
