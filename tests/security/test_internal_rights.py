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
# Whatever the database: `postgres`, where all that is the cluster's lies, or the application's.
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
# Of a table that the application makes first, in the same transaction.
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
# Only the rewind reads files of the data directory: it is what a rewind is.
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
    """The primary, where a statement fails for its right and not for being a write."""
    name = Patroni(cluster).leader()
    assert name is not None
    return name


@functools.cache
def _states(topology: Topology, primary: str, role: str) -> dict[str, str]:
    """Return the answers in ``postgres``, the only database that most of these roles enter."""
    statements = STATEMENTS | OURS | FILES | LOOKUP | VERDICTS
    return _as_role.states(topology, primary, role, statements, database="postgres")


@functools.cache
def _application(topology: Topology, primary: str, role: str) -> dict[str, str]:
    statements = STATEMENTS | {name: MADE + sql for name, sql in DATA.items()}
    database = topology.settings.app_database
    return _as_role.states(topology, primary, role, statements, database=database)


@pytest.mark.parametrize("statement", [*STATEMENTS, *OURS])
@pytest.mark.parametrize("role", ROLES)
def test_role_may_not(topology: Topology, primary: str, role: str, statement: str) -> None:
    """No verifier, no object, no order, no escalation."""
    assert _states(topology, primary, role)[statement] == DENIED


@pytest.mark.parametrize("statement", [*STATEMENTS, *DATA])
@pytest.mark.parametrize("role", ROLES)
def test_role_may_not_beside_data(
    topology: Topology, primary: str, role: str, statement: str
) -> None:
    """... nor any data where they are."""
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
def test_lookup_is_one_role_s(topology: Topology, primary: str, role: str, state: str) -> None:
    """The counter-proof of the refusals above: what a role is for passes by the same way."""
    assert _states(topology, primary, role)["look up"] == state


@pytest.mark.parametrize(
    ("role", "state"), [("monitoring", ENTERED), *((role, DENIED) for role in INTERNAL)]
)
def test_verdicts_are_one_role_s(topology: Topology, primary: str, role: str, state: str) -> None:
    """The alert BaseInaccessible needs them, and the lookup's role shares their schema."""
    assert _states(topology, primary, role)["read the verdicts"] == state


def test_monitoring_reads_only_verdicts(topology: Topology, primary: str) -> None:
    """In the internal schema, it has one view without any verifier, and no function."""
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
    """No predefined role (pg_read_all_data...) was lent to it, but a place when all are taken."""
    user, _ = _logins.login(topology.settings, role)
    sql = f"SELECT roleid::regrole FROM pg_auth_members WHERE member = '{user}'::regrole;"  # noqa: S608  # ours
    place = [] if role == "app" else ["pg_use_reserved_connections"]
    assert postgres.rows(topology, primary, sql) == place


def test_lookup_executes_one_function(topology: Topology, primary: str) -> None:
    """In the internal schema, the lookup and nothing that a later version would add."""
    user, _ = _logins.login(topology.settings, "pgbouncer_auth")
    sql = (
        "SELECT oid::regprocedure FROM pg_proc WHERE pronamespace = 'citadelle'::regnamespace"  # noqa: S608  # ours
        f" AND has_function_privilege('{user}', oid, 'EXECUTE');"
    )
    assert postgres.rows(topology, primary, sql) == ["citadelle.pgbouncer_lookup(text)"]


def test_lookup_connects_to_one_database(topology: Topology, primary: str) -> None:
    """Not the application's, where it would meet names that others chose."""
    user, _ = _logins.login(topology.settings, "pgbouncer_auth")
    sql = (
        "SELECT datname FROM pg_database WHERE datallowconn"  # noqa: S608  # ours
        f" AND has_database_privilege('{user}', oid, 'CONNECT');"
    )
    assert postgres.rows(topology, primary, sql) == ["postgres"]


# What a name that is almost an internal role's could make the lookup give; {} is the name.
ALMOST = ("{}", '"{}"', "{} ", "%", "_%", "", "{}' OR '1'='1", "pg_monitor", "pg_read_all_data")


@pytest.mark.parametrize("role", ["postgres", *INTERNAL])
def test_lookup_gives_nothing_almost_like(topology: Topology, primary: str, role: str) -> None:
    """A name is compared, not matched or spelled: no verifier of an internal role comes out."""
    user, _ = _logins.login(topology.settings, role)
    names = ", ".join("(" + _quoted(name.format(user)) + ")" for name in ALMOST)
    sql = f"SELECT n FROM (VALUES {names}) AS v(n), citadelle.pgbouncer_lookup(n);"  # noqa: S608  # quoted
    assert postgres.rows(topology, primary, sql) == []


def _quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
