"""Session state in a transaction pool is refused, or dropped with a warning (extension/state.c)."""

import contextlib
import uuid
from datetime import UTC, datetime
from functools import partial

import psycopg
import pytest

from citadelle.clients import connect, postgres
from citadelle.model.network import pools
from citadelle.observe import pooling
from tests.probes import logs, trail
from tests.probes.wire_client import Client
from tests.target import PGBOUNCER

LOCK, UNLOCK = "SELECT pg_try_advisory_lock(46)", "SELECT pg_advisory_unlock(46)"
ROLE = "SELECT set_config('role', session_user, false)"
REFUSED = (
    *("CREATE TEMP TABLE t ()", "SELECT 1 INTO TEMP u", "CREATE VIEW pg_temp.v AS SELECT 1"),
    *(LOCK, "SELECT pg_advisory_lock_shared(4, 6)", "LISTEN a", ROLE, "SET app.unit = 'a'"),
    *("SET row_security = off", "SELECT setseed(0)"),
    *("SET synchronous_commit = remote_apply", "PREPARE p AS SELECT 1"),
    "DECLARE c CURSOR WITH HOLD FOR SELECT 1",
    "DO $$ BEGIN PERFORM set_config('app.unit', 'a', false); END $$",
    "BEGIN; CREATE TEMP TABLE t (); TABLE t; COMMIT",
    f"BEGIN; {LOCK}; SELECT pg_advisory_xact_lock(46); COMMIT",
    f"BEGIN; SET app.unit = 'a'; {ROLE}; COMMIT",
    "BEGIN; SET app.unit = 'a'; SET LOCAL app.unit = ''; COMMIT",
    *("BEGIN; SET app.unit = 'a'; TABLE t; COMMIT", f"BEGIN; {ROLE}; TABLE t; COMMIT"),
    "BEGIN; SET app.unit = 'a'; INSERT INTO t VALUES (1); COMMIT; SELECT 1",
    "BEGIN; PREPARE p AS SELECT 1; COMMIT; BEGIN; SET app.unit = 'a'; TABLE t; COMMIT",
    "BEGIN; SELECT setseed(0); SELECT random(); COMMIT",
    "BEGIN; CREATE TEMP TABLE IF NOT EXISTS u (); TABLE u; COMMIT",
)
WARNED = (
    *("SET work_mem = '7MB'", "SET enable_seqscan = off", "SET synchronous_commit = off"),
    "BEGIN; PREPARE p AS SELECT 1; EXECUTE p; COMMIT",
    f"BEGIN; {LOCK}; ROLLBACK",
)
SILENT = (
    *("SET extra_float_digits = 0", "SET TimeZone = 'Asia/Tokyo'", "SET row_security = on"),
    *("RESET ROLE", "SET app.unit = ''", "SELECT set_config('app.unit', 'a', true)"),
    *("SELECT pg_advisory_xact_lock(46)", f"BEGIN; {LOCK}; {UNLOCK}; COMMIT"),
    "BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL app.unit = 'a'; COMMIT",
    "BEGIN; CREATE TEMP TABLE t (id serial PRIMARY KEY) ON COMMIT DROP; COMMIT",
    "BEGIN; SET app.unit = 'a'; CREATE TEMP TABLE t (); ROLLBACK",
    "DO $$ BEGIN CREATE TEMP TABLE u (); COMMIT; DROP TABLE u; END $$",
    "SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL",
    *("VACUUM t", "CREATE INDEX CONCURRENTLY ON t (a)", "DISCARD ALL"),
)
WARDS = """
CREATE TABLE {schema}.stays AS SELECT unnest('{{a,b}}'::text[]) AS ward;
ALTER TABLE {schema}.stays ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON {schema}.stays
    USING (coalesce(current_setting('app.ward', true), '') IN ('', ward))
"""
# The foreign server is this same server, reached as the superuser on its socket.
FOREIGN = """
CREATE EXTENSION IF NOT EXISTS postgres_fdw SCHEMA {schema};
CREATE TABLE {schema}.near (a int);
SELECT format('CREATE SERVER {schema} FOREIGN DATA WRAPPER postgres_fdw
    OPTIONS (host %L, port %L, dbname %L)',
    split_part(current_setting('unix_socket_directories'), ',', 1), current_setting('port'),
    current_database()) \\gexec
SELECT format('CREATE USER MAPPING FOR PUBLIC SERVER {schema}
    OPTIONS (user %L, password_required ''false'')', current_user) \\gexec
CREATE FOREIGN TABLE {schema}.far (a int) SERVER {schema} OPTIONS (table_name 'near');
GRANT ALL ON {schema}.far TO "{role}";
"""

pytestmark = [
    pytest.mark.usefixtures("needs_forgotten", "transaction_pooling"),
    pytest.mark.disposable(reason="They create a foreign server, and take fixed advisory locks."),
]


@pytest.fixture
def pooler():
    """The first pooler, since these tests do not depend on which one is used."""
    return PGBOUNCER[0]


def _outcome(answer, entry):
    if not any(f'"{entry}"' in said for said in answer.said):
        return answer.error or "silent"
    return "refused" if answer.error == "0A000" else answer.error or "warned"


def test_each_kind_of_state(cluster, schema):
    """The client sends the connect_query itself, so that one backend gets every statement."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    entry = pools.entries(cluster.topology)[0]
    expected = dict.fromkeys(REFUSED, "refused")
    expected |= dict.fromkeys(WARNED, "warned") | dict.fromkeys(SILENT, "silent")
    found = {}
    with contextlib.closing(Client(connect.parameters(cluster, "rw"))) as client:
        assert not client.query(f"CREATE TABLE {schema}.t (a int); {entry.connect_query}").error
        client.query("RESET citadelle.session_entry")
        for act in expected:
            client.query(f"SET search_path = {schema}; SET application_name = 'citadelle-tests'")
            found[act] = _outcome(client.query(act), f"{entry.name}_session")

    assert found == expected


def test_pooler_refuses_on_primary_and_replicas(cluster):
    entry = pools.entries(cluster.topology)[0]
    for service in ("pooled", "pooled_ro"):
        with contextlib.closing(Client(connect.parameters(cluster, service))) as client:
            found = _outcome(client.query(LOCK), f"{entry.name}_session")
        assert found == "refused"


def test_lost_setting_never_shows_another_ward(open_session, schema):
    """The driver opens a transaction by itself, so the SET seems to work until the commit."""
    rows = f"TABLE {schema}.stays"
    with open_session() as client:
        client.execute(WARDS.format(schema=schema))
        client.autocommit = False
        client.execute("SET app.ward = 'a'")
        assert client.execute(rows).fetchall() == [("a",)]
        with pytest.raises(psycopg.errors.FeatureNotSupported, match=r"SET LOCAL.*_session"):
            client.commit()

        client.execute("SET LOCAL app.ward = 'a'")
        assert client.execute(rows).fetchall() == [("a",)]
        client.commit()


def test_application_is_named_and_the_log_spared(cluster, open_session, leader):
    """The client is warned each time, and the log at most once.

    The test also parses and binds in two transactions, as lib/pq does.
    """
    start, end, warnings = datetime.now(UTC), uuid.uuid4().hex, []
    with open_session(application_name="citadelle-tests") as client:
        client.add_notice_handler(warnings.append)
        for _ in range(20):
            client.pgconn.exec_(b"SET geqo_effort = 6")
        client.pgconn.prepare(b"", b"SELECT 1")
        assert b"_session" in client.pgconn.exec_prepared(b"", []).error_message
        client.execute(f"CREATE TEMP TABLE end_{end} () ON COMMIT DROP")
    trail.until(cluster, start, f"CREATE TEMP TABLE end_{end} () ON COMMIT DROP")
    s = cluster.settings
    [row] = (
        row for row in pooling.session_needs(cluster) if row["application"] == "citadelle-tests"
    )

    assert len(warnings) == 20
    assert (
        sum("geqo_effort ends" in line for line in logs.since(cluster.topology, leader, start)) < 2
    )
    assert (row["base"], row["role"]) == (s.app_database, s.app_user)
    assert pooling.KINDS["unnamed statement"] in row["kinds"]


def test_refusal_comes_before_a_foreign_commit(cluster, schema, leader):
    """postgres_fdw commits on the other server in a callback registered after the pool's."""
    s = cluster.settings
    if s.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    superuser = partial(postgres.run_sql, cluster.topology, leader, database=s.app_database)
    entry = pools.entries(cluster.topology)[0]
    superuser(FOREIGN.format(schema=schema, role=s.app_user))
    with contextlib.closing(Client(connect.parameters(cluster, "rw"))) as client:
        assert not client.query(entry.connect_query).error
        insert = f"INSERT INTO {schema}.far VALUES"
        try:
            assert client.query(f"{insert} (1); {LOCK}").error == "0A000"
            assert not client.query(f"{insert} (2)").error
            assert client.query(f"TABLE {schema}.far").rows == [(b"2",)]
        finally:
            superuser(f"DROP SERVER {schema} CASCADE; DROP TABLE {schema}.near;")
