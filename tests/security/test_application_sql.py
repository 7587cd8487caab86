"""Test what SQL can do under a compromised application role (SQL injection, stolen password).

The role owns its data, but must not reach the machine, another role or the cluster's internals.
Every statement of _application.py must be refused with the SQLSTATE given there.
"""

from __future__ import annotations

import functools
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes import application, sqlstate
from tests.probes.sqlstate import DENIED
from tests.security import _application, _logins
from tests.security._application import ALL, ALONE
from tests.security._logins import Listener
from tests.target import HAPROXY

# Some statements need these objects, which disappear with the transaction.
PROPS = """
CREATE TEMPORARY TABLE t (x text);
CREATE FUNCTION pg_temp.evil() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
"""
# PostgreSQL makes the same checks behind the pooler, so one statement of each kind is enough.
SAMPLE = [next(iter(table)) for table in _application.TABLES]
# Only these can be tested on a replica, which refuses any write regardless of privileges.
READS = [
    *(sql for sql in _application.PROGRAMS_AND_FILES if "pg_temp" not in sql),
    *_application.SECRETS,
    "SELECT pg_promote()",
    "SELECT pg_wal_replay_pause()",
    "SELECT pg_reload_conf()",
]


def _cases(statements):
    """Return the statements as parameters, marking those that do not suit a site's cluster."""
    lasting = pytest.mark.disposable(reason="If the site allows it, no rollback undoes it.")
    present = pytest.mark.disposable(reason="The site may already have this extension.")
    marks = dict.fromkeys((*_application.SERVER, *ALONE), lasting)
    marks |= {sql: present for sql in statements if sql.startswith("CREATE EXTENSION")}
    return [pytest.param(sql, marks=marks.get(sql, ())) for sql in statements]


@functools.cache
def _users(topology: Topology) -> dict[str, str]:
    s = topology.settings
    names = {account: _logins.login(s, account)[0] for account in _logins.ACCOUNTS}
    return names | {"database": s.app_database}


def _opened(cluster: Cluster, service: str) -> Iterator[psycopg.Connection[Any]]:
    with connect.connection(cluster, service) as connection:
        yield connection


@pytest.fixture(scope="module")
def primary(cluster: Cluster) -> Iterator[psycopg.Connection[Any]]:
    """The application's session on the primary."""
    yield from _opened(cluster, application.service(cluster))


@pytest.fixture(scope="module")
def replica(cluster: Cluster) -> Iterator[psycopg.Connection[Any]]:
    """The application's session on a replica."""
    yield from _opened(cluster, application.service(cluster, read_only=True))


@pytest.fixture(scope="module")
def pooled(cluster: Cluster) -> Iterator[psycopg.Connection[Any]]:
    """The application's session through a pooler."""
    application.require(cluster)
    yield from _opened(cluster, "pooled")


def _state(topology: Topology, connection: psycopg.Connection[Any], sql: str) -> str:
    """Run a statement and roll it back; return its SQLSTATE, or ENTERED if it succeeded."""
    order = sql.format(**_users(topology)).encode()
    try:
        if sql in ALONE:
            connection.execute(order)
            return sqlstate.ENTERED
        with connection.transaction(force_rollback=True):
            if "pg_temp." in sql:
                connection.execute(PROPS)
            connection.execute(order)
    except psycopg.Error as error:
        return str(error.sqlstate)
    return sqlstate.ENTERED


@pytest.mark.parametrize("sql", _cases(ALL))
def test_statement_is_refused(
    topology: Topology, primary: psycopg.Connection[Any], sql: str
) -> None:
    """The primary accepts writes, so the refusal cannot come from a read-only server."""
    assert _state(topology, primary, sql) == ALL[sql]


@pytest.mark.parametrize("sql", _cases(SAMPLE))
def test_statement_is_refused_through_the_pooler(
    topology: Topology, pooled: psycopg.Connection[Any], sql: str
) -> None:
    """PgBouncer's connections to PostgreSQL have the application's rights, not its own."""
    assert _state(topology, pooled, sql) == ALL[sql]


@pytest.mark.parametrize("sql", _cases(READS))
def test_statement_is_refused_on_a_replica(
    topology: Topology, replica: psycopg.Connection[Any], sql: str
) -> None:
    """A replica holds the same files and secrets as the primary."""
    assert _state(topology, replica, sql) == DENIED


ITS_OWN = (
    "CREATE SCHEMA probe_of_a_test CREATE TABLE t (x int)",
    "CREATE TABLE public.probe_of_a_test (x int)",
    "CREATE TEMPORARY TABLE probe (x int)",
    "CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT 1'",
    "CREATE EXTENSION hstore",  # PostgreSQL marks it as trusted
    "CREATE SCHEMA citadelle",  # the cluster reserves no name in this database
    "COMMENT ON SCHEMA public IS 'its own'",
    "SELECT count(*) FROM pg_stat_activity",
)


@pytest.mark.parametrize("sql", ITS_OWN)
@pytest.mark.disposable(reason="The site may already have these objects.")
def test_application_does_its_work(
    topology: Topology, primary: psycopg.Connection[Any], sql: str
) -> None:
    """This is the control for the refusals above: ordinary statements succeed."""
    assert _state(topology, primary, sql) == sqlstate.ENTERED


@pytest.mark.disposable(reason="The site may already have these extensions.")
def test_every_untrusted_extension_is_refused(
    topology: Topology, primary: psycopg.Connection[Any]
) -> None:
    """For example, dblink and postgres_fdw could connect back as the superuser."""
    query = "SELECT DISTINCT name FROM pg_available_extension_versions"
    query += " WHERE superuser AND NOT trusted"
    names = [row[0] for row in primary.execute(query.encode())]
    orders = {name: f'CREATE EXTENSION "{name}" CASCADE' for name in names}
    passed = [n for n, order in orders.items() if _state(topology, primary, order) != DENIED]
    assert ("dblink" in names, passed) == (True, [])


def test_others_queries_are_hidden(topology: Topology, primary: psycopg.Connection[Any]) -> None:
    """The superuser's queries in pg_stat_activity may contain passwords or keys."""
    query = "SELECT DISTINCT query FROM pg_stat_activity WHERE usename = %s"
    found = primary.execute(query, [topology.settings.postgres_user]).fetchall()
    assert found == [("<insufficient privilege>",)]


def test_rights_on_the_database_are_not_its_to_give(
    topology: Topology, primary: psycopg.Connection[Any]
) -> None:
    """An unauthorised GRANT or REVOKE only warns, so the test reads the privileges afterwards."""
    s = topology.settings
    orders = 'REVOKE CONNECT ON DATABASE "{0}" FROM "{1}"; GRANT ALL ON DATABASE "{0}" TO PUBLIC'
    check = "SELECT has_database_privilege(%s, %s, 'CONNECT')"
    with primary.transaction(force_rollback=True):
        primary.execute(orders.format(s.app_database, s.monitoring_user).encode())
        found = [
            primary.execute(check, [role, s.app_database]).fetchone()
            for role in (s.monitoring_user, "public")
        ]
    assert found == [(True,), (False,)]


# These are startup options, which are sent before any SQL.
OPTIONS = {
    "-c role={postgres}": DENIED,
    "-c session_authorization={postgres}": DENIED,
    "-c log_connections=off": DENIED,
    "-c log_disconnections=off": DENIED,
    "-c log_statement=none": DENIED,
    "-c pgaudit.log=none": DENIED,
    "-c session_preload_libraries=auto_explain": DENIED,
    "-c local_preload_libraries=$libdir/auto_explain": DENIED,
    "-c local_preload_libraries=/tmp/evil": DENIED,
    "-c local_preload_libraries=auto_explain": "58P01",  # undefined_file: no directory of plugins
    "-c allow_system_table_mods=on": DENIED,
    "-c session_replication_role=replica": DENIED,
    "-c is_superuser=on": "55P02",
    "-c hba_file=/tmp/evil": "55P02",
}


@pytest.mark.parametrize("options", OPTIONS)
def test_option_is_refused(cluster: Cluster, options: str) -> None:
    """Where the application cannot bypass PgBouncer, it is refused before its options are read."""
    listener = Listener("rw", HAPROXY[0], ("app",))
    said = {"options": options.format(**_users(cluster.topology))}
    answer = sqlstate.attempt(_logins.parameters(cluster, listener) | said)
    is_closed = _logins.is_closed(cluster, listener, "app")
    assert answer.code == (sqlstate.NOT_ALLOWED if is_closed else OPTIONS[options])


@pytest.mark.parametrize("database", ["postgres", "template1", "template0"])
def test_other_database_is_refused(cluster: Cluster, database: str) -> None:
    listener = Listener("rw", HAPROXY[0], ("app",))
    answer = sqlstate.attempt(_logins.parameters(cluster, listener) | {"dbname": database})
    assert (answer.code, "rejects" in answer.words) == (sqlstate.NOT_ALLOWED, True)
