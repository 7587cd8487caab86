"""On one PostgreSQL: the monitoring account sees every session, but not the text of its query."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy import render
from tests.databases._server import BASE
from tests.unit import factory

SETTINGS = factory.topology().settings
MONITORING, DBA = SETTINGS.monitoring_user, "dba"
SECRET = "s3cret"
HIDDEN = "<insufficient privilege>"
QUERY = "SELECT query FROM pg_stat_activity WHERE application_name ~ '^held'"


@pytest.fixture(scope="module", autouse=True)
def preloaded(lone_server):
    lone_server.stop()
    lone_server.start("-c shared_preload_libraries=announce")
    roles = (SETTINGS.replicator_user, SETTINGS.rewind_user, SETTINGS.pgbouncer_auth_user)
    sql = "".join(f"CREATE ROLE {role} LOGIN;" for role in (*roles, MONITORING))
    sql += f"CREATE ROLE {DBA} LOGIN IN ROLE pg_monitor;\n"
    lone_server.sql(
        sql + render.template("postgresql/schema.sql.j2", s=SETTINGS, digest=""), "postgres"
    )


@pytest.fixture(scope="module")
def ask(lone_server):
    """Return a function that runs SQL as an account, while another session shows a password."""
    lone_server.reset()
    lone_server.hold(f"BEGIN; ALTER ROLE owner PASSWORD '{SECRET}'")

    def run(sql, user=MONITORING):
        place = (f"--port={lone_server.settings.pg_port}", f"--username={user}")
        psql = ("psql", "-XAtq", "--set=ON_ERROR_STOP=1", *place)
        database = f"PGDATABASE={BASE}"
        return engine.execute(lone_server.name, "env", database, *psql, stdin=sql.encode()).strip()

    return run


def test_monitoring_sees_the_state_of_a_session_and_a_dba_its_query(ask):
    query = QUERY.replace("query", "state, xact_start < now(), query")

    assert ask(query) == f"idle in transaction|t|{HIDDEN}"
    assert SECRET in ask(query, DBA)


@pytest.mark.parametrize(
    "query",
    [
        QUERY.replace("pg_stat_activity", "pg_stat_get_activity(NULL)"),
        f"VALUES (({QUERY}))",
        f"WITH a AS MATERIALIZED ({QUERY}) TABLE a",
        f"COPY ({QUERY}) TO STDOUT",
        f"RESET ALL; {QUERY}",
        f"SET ROLE pg_monitor; {QUERY}",
        f"BEGIN; DECLARE c CURSOR FOR {QUERY}; SELECT pg_stat_clear_snapshot(); FETCH c",
    ],
)
def test_query_is_hidden_however_the_view_is_read(ask, query):
    assert ask(query) == HIDDEN


@pytest.mark.parametrize(
    "query",
    [
        "SELECT pg_stat_get_activity(NULL)",
        "SELECT a.query FROM pg_locks, pg_stat_get_activity(pid) AS a",
        "SELECT pg_stat_get_backend_activity(id) FROM pg_stat_get_backend_idset() AS id",
        "SET citadelle.hide_queries = off",
        "ALTER ROLE CURRENT_USER RESET citadelle.hide_queries",
    ],
)
def test_other_ways_to_a_query_are_refused(ask, query):
    with pytest.raises(CitadelleError, match="permission denied"):
        ask(query)


def test_other_views_of_the_sessions_still_answer(ask):
    query = "SELECT count(*) >= 0 FROM pg_stat_replication, pg_stat_ssl, pg_stat_gssapi"

    assert ask(query) == "t"
