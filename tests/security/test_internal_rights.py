"""Test that an attacker logged in as an internal role can do no more than that role's job.

Least privilege is the second defence, after the login rules of test_internal_roles.py.
"""

from __future__ import annotations

import functools

import pytest

from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes import postgres
from tests.probes.sqlstate import DENIED, ENTERED
from tests.security import _as_role, _logins

INTERNAL = ("replicator", "rewind", "pgbouncer_auth")
ROLES = (*INTERNAL, "monitoring")
# These are tried in `postgres`, which has the cluster's objects, and in the application's database.
STATEMENTS = {
    "read verifiers": "SELECT rolpassword FROM pg_authid",
    "read verifiers by the view": "SELECT passwd FROM pg_shadow",
    "create a table": "CREATE TABLE public.probe (x int)",
    "create a temporary table": "CREATE TEMPORARY TABLE probe (x int)",
    "create a schema": "CREATE SCHEMA probe",
    "become the application": 'SET LOCAL ROLE "{app}"',
    "become superuser": 'SET LOCAL ROLE "{postgres}"',
    "change a password": 'ALTER ROLE "{app}" PASSWORD NULL',
    "run a program": "COPY (SELECT 1) TO PROGRAM 'true'",
    "write a file": "COPY (SELECT 1) TO '/run/postgresql/probe'",
    "end a session": (
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{postgres}'"
    ),
    "reload": "SELECT pg_reload_conf()",
    "promote": "SELECT pg_promote()",
}
# The application first creates a table in the same transaction, for the role to try.
MADE = (
    'SET LOCAL SESSION AUTHORIZATION "{app}"; CREATE TABLE public.probe_of_a_test (x int);'
    ' SET LOCAL SESSION AUTHORIZATION "{role}"; '
)
DATA = {
    "read an application's table": "SELECT * FROM public.probe_of_a_test",
    "write an application's table": "INSERT INTO public.probe_of_a_test VALUES (1)",
}
OURS = {
    "read the schema's version": "SELECT * FROM citadelle.schema_version",
    "read the declarations": "SELECT * FROM citadelle.declared",
    "create a table in citadelle": "CREATE TABLE citadelle.probe (x int)",
    "shadow the lookup": (
        "CREATE FUNCTION citadelle.pgbouncer_lookup(name) RETURNS int LANGUAGE sql AS 'SELECT 1'"
    ),
    "forget statistics": "SELECT public.pg_stat_statements_reset()",
}
# Only the rewind role may read files of the data directory, because pg_rewind needs to.
FILES = {
    "read a file": "SELECT pg_read_file('PG_VERSION')",
    "read a binary file": "SELECT pg_read_binary_file('PG_VERSION')",
    "list a directory": "SELECT pg_ls_dir('.')",
}
LOOKUP = {"look up": "SELECT * FROM citadelle.pgbouncer_lookup('{app}')"}
# The view reads pg_authid with the superuser's rights.
VERDICTS = {"read the verdicts": "SELECT * FROM citadelle.database_access"}


@pytest.fixture(scope="module")
def primary(cluster: Cluster) -> str:
    """The primary, where a write fails for lack of privilege rather than for being a write."""
    name = Patroni(cluster).leader()
    assert name is not None
    return name


@functools.cache
def _states(topology: Topology, primary: str, role: str) -> dict[str, str]:
    """Return each statement's SQLSTATE in ``postgres``, the only database of most roles here."""
    statements = STATEMENTS | OURS | FILES | LOOKUP | VERDICTS
    return _as_role.states(topology, primary, role, statements, database="postgres")


@functools.cache
def _application(topology: Topology, primary: str, role: str) -> dict[str, str]:
    statements = STATEMENTS | {name: MADE + sql for name, sql in DATA.items()}
    database = topology.settings.app_database
    return _as_role.states(topology, primary, role, statements, database=database)


@pytest.mark.parametrize("statement", [*STATEMENTS, *OURS])
@pytest.mark.parametrize("role", ROLES)
def test_statement_is_denied_in_the_postgres_database(
    topology: Topology, primary: str, role: str, statement: str
) -> None:
    assert _states(topology, primary, role)[statement] == DENIED


@pytest.mark.parametrize("statement", [*STATEMENTS, *DATA])
@pytest.mark.parametrize("role", ROLES)
def test_statement_is_denied_in_the_application_database(
    topology: Topology, primary: str, role: str, statement: str
) -> None:
    assert _application(topology, primary, role)[statement] == DENIED


@pytest.mark.parametrize("statement", FILES)
@pytest.mark.parametrize("role", ["replicator", "pgbouncer_auth", "monitoring"])
def test_role_reads_no_file(topology: Topology, primary: str, role: str, statement: str) -> None:
    """The data directory holds every table."""
    assert _states(topology, primary, role)[statement] == DENIED


@pytest.mark.parametrize(
    ("role", "state"),
    [("pgbouncer_auth", ENTERED), *((role, DENIED) for role in ROLES if role != "pgbouncer_auth")],
)
def test_only_the_lookup_role_runs_the_lookup(
    topology: Topology, primary: str, role: str, state: str
) -> None:
    """This is also the control for the refusals above: an allowed statement succeeds."""
    assert _states(topology, primary, role)["look up"] == state


@pytest.mark.parametrize(
    ("role", "state"), [("monitoring", ENTERED), *((role, DENIED) for role in INTERNAL)]
)
def test_only_monitoring_reads_the_verdicts(
    topology: Topology, primary: str, role: str, state: str
) -> None:
    """The alert BaseInaccessible needs them, and the lookup role has access to their schema."""
    assert _states(topology, primary, role)["read the verdicts"] == state


def test_monitoring_reads_only_verdicts(topology: Topology, primary: str) -> None:
    """In the internal schema, it can read one view that has no verifier, and run no function."""
    user, _ = _logins.login(topology.settings, "monitoring")
    sql = (
        "SELECT relname || '.' || attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid"  # noqa: S608  # ours
        " WHERE relnamespace = 'citadelle'::regnamespace AND attnum > 0"
        f" AND has_column_privilege('{user}', c.oid, attnum, 'SELECT, INSERT, UPDATE')"
        " UNION ALL SELECT proname FROM pg_proc WHERE pronamespace = 'citadelle'::regnamespace"
        f" AND has_function_privilege('{user}', oid, 'EXECUTE') ORDER BY 1;"
    )
    columns = [f"database_access.{name}" for name in ("datname", "reason", "rolname")]
    assert postgres.rows(topology, primary, sql) == columns


@pytest.mark.parametrize("role", [*INTERNAL, "app"])
def test_role_is_member_of_nothing(topology: Topology, primary: str, role: str) -> None:
    """Internal roles get pg_use_reserved_connections, and no other predefined role."""
    user, _ = _logins.login(topology.settings, role)
    sql = f"SELECT roleid::regrole FROM pg_auth_members WHERE member = '{user}'::regrole;"  # noqa: S608  # ours
    place = [] if role == "app" else ["pg_use_reserved_connections"]
    assert postgres.rows(topology, primary, sql) == place


def test_lookup_executes_two_functions(topology: Topology, primary: str) -> None:
    """This fails if a later version lets the role run another function of the internal schema."""
    user, _ = _logins.login(topology.settings, "pgbouncer_auth")
    sql = (
        "SELECT oid::regprocedure FROM pg_proc WHERE pronamespace = 'citadelle'::regnamespace"  # noqa: S608  # ours
        f" AND has_function_privilege('{user}', oid, 'EXECUTE') ORDER BY proname;"
    )
    assert postgres.rows(topology, primary, sql) == [
        "citadelle.end_lost_sessions(integer[],timestamp with time zone)",
        "citadelle.pgbouncer_lookup(text)",
    ]


def test_lookup_connects_to_one_database(topology: Topology, primary: str) -> None:
    """In the application's database, the lookup could resolve names that an attacker created."""
    user, _ = _logins.login(topology.settings, "pgbouncer_auth")
    sql = (
        "SELECT datname FROM pg_database WHERE datallowconn"  # noqa: S608  # ours
        f" AND has_database_privilege('{user}', oid, 'CONNECT');"
    )
    assert postgres.rows(topology, primary, sql) == ["postgres"]


# These variants of an internal role's name, written {}, might trick the lookup.
ALMOST = ("{}", '"{}"', "{} ", "%", "_%", "", "{}' OR '1'='1", "pg_monitor", "pg_read_all_data")


@pytest.mark.parametrize("role", ["postgres", *INTERNAL])
def test_lookup_returns_nothing_for_variants_of_an_internal_name(
    topology: Topology, primary: str, role: str
) -> None:
    """The name must be compared literally, without pattern matching or unquoting."""
    user, _ = _logins.login(topology.settings, role)
    names = ", ".join("(" + _quoted(name.format(user)) + ")" for name in ALMOST)
    sql = f"SELECT n FROM (VALUES {names}) AS v(n), citadelle.pgbouncer_lookup(n);"  # noqa: S608  # quoted
    assert postgres.rows(topology, primary, sql) == []


def _quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
