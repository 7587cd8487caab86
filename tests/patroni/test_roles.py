"""Test that PostgreSQL's roles have least privilege, and what PgBouncer may look up.

Forbidden statements are tried in tests/security (test_internal_rights.py, test_application_sql.py).
"""

from __future__ import annotations

import pytest

from citadelle.databases import accounts
from citadelle.model.topology import Topology
from citadelle.model.topology.credentials import BACKUP_ROLE
from tests.probes import postgres

POWERS = ["rolsuper", "rolcreaterole", "rolcreatedb", "rolreplication", "rolbypassrls"]
PLAIN = ["app", "monitoring", "pgbouncer_auth", "rewind"]


def _user(topology: Topology, kind: str) -> str:
    return str(getattr(topology.settings, f"{kind}_user"))


@pytest.mark.parametrize("power", POWERS)
@pytest.mark.parametrize("kind", PLAIN)
def test_role_lacks_power(topology: Topology, leader: str, kind: str, power: str) -> None:
    """A stolen password of one of these roles must give no administrative right."""
    sql = f"SELECT {power} FROM pg_roles WHERE rolname = '{_user(topology, kind)}';"  # noqa: S608  # ours
    assert postgres.rows(topology, leader, sql) == ["f"]


def test_one_superuser(topology: Topology, leader: str) -> None:
    sql = "SELECT rolname FROM pg_roles WHERE rolsuper;"
    assert postgres.rows(topology, leader, sql) == [_user(topology, "postgres")]


@pytest.mark.disposable(reason="A site may create roles by hand.")
def test_login_roles_are_those_of_env(topology: Topology, leader: str) -> None:
    """The only other internal login role is the backup agent's, which uses the socket.

    An application's additional accounts exist once `db.add` or `db.password` has created them.
    """
    kinds = (*accounts.PATRONI_ROLES, *accounts.OWN_ROLES)
    known = {BACKUP_ROLE, *(_user(topology, kind) for kind in kinds)}
    possible = {name for access in topology.settings.catalog.accesses() for name in access.accounts}
    found = set(postgres.rows(topology, leader, "SELECT rolname FROM pg_roles WHERE rolcanlogin;"))
    assert (known - found, found - known - possible) == (set(), set())


def test_passwords_are_scram(topology: Topology, leader: str) -> None:
    """A stolen copy of the catalogue gives neither a password nor an md5 that logs in."""
    sql = "SELECT rolname FROM pg_authid WHERE rolcanlogin AND rolpassword IS NOT NULL"
    sql += " AND rolpassword NOT LIKE 'SCRAM-SHA-256$%';"
    assert postgres.rows(topology, leader, sql) == []


def test_every_login_role_has_a_password(topology: Topology, leader: str) -> None:
    """The backup role needs none on its socket, and the directory keeps those of its accounts."""
    sql = "SELECT rolname FROM pg_authid WHERE rolcanlogin AND rolpassword IS NULL;"
    found = set(postgres.rows(topology, leader, sql))
    assert found - set(topology.settings.catalog.ldap_accounts) == {BACKUP_ROLE}


@pytest.mark.parametrize("right", ["CONNECT", "CREATE", "TEMPORARY"])
def test_public_has_no_right_on_databases(topology: Topology, leader: str, right: str) -> None:
    """A new role must have no access to any database until it is granted some."""
    sql = "SELECT datname FROM pg_database WHERE datallowconn"
    sql += f" AND has_database_privilege('public', oid, '{right}');"
    assert postgres.rows(topology, leader, sql) == []


def _lookup(topology: Topology, leader: str, login: str) -> list[str]:
    sql = f"SELECT left(passwd, 14) FROM citadelle.pgbouncer_lookup('{login}');"  # noqa: S608  # ours
    return postgres.rows(topology, leader, sql)


@pytest.mark.parametrize("kind", ["app", "monitoring"])
def test_lookup_returns_the_verifiers_of_pooled_roles(
    topology: Topology, leader: str, kind: str
) -> None:
    assert _lookup(topology, leader, _user(topology, kind)) == ["SCRAM-SHA-256$"]


@pytest.mark.parametrize("kind", ["app", "monitoring", "rewind", "replicator"])
def test_only_pgbouncer_looks_up(topology: Topology, leader: str, kind: str) -> None:
    """No application reads another's verifier."""
    function = "'citadelle.pgbouncer_lookup(text)', 'EXECUTE'"
    sql = f"SELECT has_function_privilege('{_user(topology, kind)}', {function});"
    assert postgres.rows(topology, leader, sql) == ["f"]


@pytest.mark.disposable(reason="It would apply the site's pending changes.")
def test_ensure_changes_nothing_again(topology: Topology, leader: str) -> None:
    """A second ``invoke up`` writes nothing when the roles already match .env."""
    assert accounts.ensure(topology, leader) is False
