"""Reconcile PostgreSQL's roles and grants with .env, through the primary's local socket.

Passwords are sent as SCRAM verifiers that libpq computes here, so that no server log can contain
one (RFC 5802; PostgreSQL manual, 20.5).
"""

from __future__ import annotations

import base64
import hmac
import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from psycopg import pq
from scramp import ScramException, ScramMechanism

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import run_sql
from citadelle.databases import access, declared, drift, exposed_secrets, role_settings, state
from citadelle.databases.drift import internal
from citadelle.databases.drift.expected import READER_COMMENT
from citadelle.deploy import render
from citadelle.model.drift import Drift, Repair
from citadelle.model.parsing.quoting import identifier, literal, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology

# Roles that Patroni makes at bootstrap; here only their passwords are kept up to date.
PATRONI_ROLES = ("postgres", "replicator", "rewind")
OWN_ROLES = ("app", "monitoring", "pgbouncer_auth")
# Keeps a verifier out of pg_stat_activity and out of the slow-query log.
# credcheck, if PG_PRELOAD names it, would refuse a verifier; otherwise that setting does nothing.
HIDE_FROM_LOGS = (
    "SET track_activities = off; SET log_min_duration_statement = -1; "
    "SET credcheck.encrypted_password_allowed = on;\n"
)
VERIFIERS = r"""
SELECT rolname || ' ' || coalesce(rolpassword, '-') FROM pg_authid WHERE rolname !~ '\n';
"""
# An absent node that refuses an owner also refuses its reader (apply/degraded/withdrawn_access.py).
SAME_REFUSALS = r"""
SELECT format('GRANT %I TO %I', pg_get_userbyid(roleid), {account}) FROM pg_auth_members
WHERE pg_get_userbyid(member) = {owner} AND pg_get_userbyid(roleid) ^@ 'citadelle_refuses_par_'
\gexec
"""
OPENED = "SELECT FROM pg_authid WHERE rolname = {} AND (rolcanlogin OR rolpassword IS NOT NULL)"


@dataclass(frozen=True)
class Pending:
    """The changes that `ensure` would make, with ``reasons`` in French.

    ``lost`` describes the vanished databases and slots, which `ensure` does not recreate.
    """

    reasons: tuple[str, ...] = ()
    differences: tuple[state.Difference, ...] = ()
    lost: tuple[str, ...] = ()
    unstartable: tuple[str, ...] = ()
    # What was changed by hand; `ensure` only undoes what concerns the cluster's own objects.
    drift: tuple[Drift, ...] = ()
    # The declared databases that refuse logins or writes.
    refusals: Mapping[str, access.Refusal] = field(default_factory=dict)
    # The accounts that clients use, and whose password changes.
    new_passwords: tuple[str, ...] = ()


def ensure(
    topology: Topology,
    leader: str,
    report: Callable[[str], None] = lambda _: None,
    *,
    starting: bool = False,
) -> bool:
    """Create what is missing, correct what differs; return whether anything was written."""
    changed = ensure_roles(topology, partial(run_sql, topology, leader))
    changed |= ensure_schema(topology, leader)
    changed |= bool(drift.undo(topology, leader, [Repair.UP]))
    changed |= exposed_secrets.remove(topology, leader)
    return declared.ensure(topology, leader, report, starting=starting) or changed


def pending(topology: Topology, leader: str) -> Pending:
    """Return what `ensure` would write, and the drift that it would leave."""
    settings = topology.settings
    sql = f"{VERIFIERS}\n\\echo\n{access.query(settings)}\n\\echo\n{drift.QUERY}"
    verifiers, refusals, rest = re.split(r"(?m)^\n", run_sql(topology, leader, sql), maxsplit=2)
    stored_verifiers = _by_role(verifiers.splitlines())
    digest, catalog, observed = drift.parse(rest)
    reasons, passwords = [], []
    for prefix in (*PATRONI_ROLES, *OWN_ROLES):
        user, password = _credentials(settings, prefix)
        if not password_matches(stored_verifiers.get(user, ""), password):
            reasons.append(f"mot de passe de {user}")
            if user in stored_verifiers and user in (settings.app_user, settings.monitoring_user):
                passwords.append(user)
    wanted = state.wanted(topology, observed)
    differences = tuple(state.differences(topology, observed, wanted))
    if differences or digest != internal.schema_digest(settings):
        reasons.append("bases et droits")
    drifts = drift.of(topology, leader, (digest, catalog, observed), wanted)
    if any(change.repair is Repair.UP for change in drifts):
        reasons.append("objets du cluster changés à la main")
    if exposed_secrets.find(topology, leader):
        reasons.append("réglages secrets à ôter de pg_db_role_setting")
    lost = tuple(state.lost(settings, observed))
    unstartable = tuple(state.startup_blockers(settings, observed))
    closed = access.parse(settings, refusals)
    return Pending(
        tuple(reasons), differences, lost, unstartable, tuple(drifts), closed, tuple(passwords)
    )


def ensure_roles(
    topology: Topology,
    run: Callable[[str], str],
    prefixes: Sequence[str] = (*PATRONI_ROLES, *OWN_ROLES),
) -> bool:
    """Give the login roles their passwords from .env; ``run`` runs SQL as the superuser."""
    known = _verifiers(run)
    statements = []
    for prefix in prefixes:
        user, password = _credentials(topology.settings, prefix)
        if user in known and password_matches(known[user], password):
            continue
        # A role that exists keeps its LOGIN or NOLOGIN: a DBA may have locked it.
        order = f'ALTER ROLE "{user}"' if user in known else f'CREATE ROLE "{user}" LOGIN'
        statements.append(f"{order} PASSWORD '{verifier(user, password)}';\n")
    if statements:
        run(HIDE_FROM_LOGS + "".join(statements))
    return bool(statements)


def has_declared_password(topology: Topology, leader: str, seconds: float) -> bool:
    """Tell whether APP_USER has the password that .env gives it."""
    user, password = _credentials(topology.settings, "app")
    stored = _verifiers(partial(run_sql, topology, leader, seconds=seconds)).get(user, "")
    return password_matches(stored, password)


def was_opened(topology: Topology, leader: str, role: str, seconds: float = 60) -> bool:
    """Tell whether a role has received its first password, even if it was locked since."""
    sql = f"SELECT EXISTS ({OPENED.format(literal(role))});"
    return run_sql(topology, leader, sql, seconds=seconds).strip() == "t"


def set_password(topology: Topology, leader: str, role: str, password: str) -> None:
    """Enable LOGIN for a role and replace its password."""
    statement = f"ALTER ROLE {identifier(role)} LOGIN PASSWORD '{verifier(role, password)}';"
    run_sql(topology, leader, HIDE_FROM_LOGS + statement)


def create_second_account(topology: Topology, leader: str, role: str) -> str:
    """Create an application's second account, without a password, and return its name.

    Its sessions act as the first role, so both accounts have the same objects and privileges.
    """
    name = suffixed(role, SECOND_SUFFIX)
    second = identifier(name)
    rights = (
        f"GRANT {identifier(role)} TO {second}; ALTER ROLE {second} SET role = {literal(role)};"
    )
    run_sql(
        topology,
        leader,
        _create_role_sql(name) + rights + _copy_settings_sql(topology, leader, role, name),
    )
    return name


def create_reader_account(topology: Topology, leader: str, database: str) -> str:
    """Create a database's read-only account, without a password, and return its name.

    It does not use pg_read_all_data, which would also expose every password verifier.
    """
    owner = topology.settings.databases[database]
    name = create_reader_role(topology, leader, owner)
    run_sql(topology, leader, declared.grants_sql(owner, name, writes=False), database=database)
    return name


def create_reader_role(topology: Topology, leader: str, owner: str) -> str:
    """Create the role of an owner's read-only account, without privileges, and return its name."""
    name = suffixed(owner, READER_SUFFIX)
    known = "SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = "
    known += f"{literal(name)};"
    if run_sql(topology, leader, known) not in ("", f"{READER_COMMENT}\n"):
        raise CitadelleError(
            f"PostgreSQL a déjà un rôle « {name} », fait par quelqu'un d'autre : renommez-le "
            "(ALTER ROLE … RENAME TO …)."
        )
    run_sql(
        topology,
        leader,
        f"{_create_role_sql(name)}COMMENT ON ROLE {identifier(name)} IS '{READER_COMMENT}';",
    )
    refusals = SAME_REFUSALS.format(account=literal(name), owner=literal(owner))
    run_sql(topology, leader, refusals + _copy_settings_sql(topology, leader, owner, name))
    return name


def _copy_settings_sql(topology: Topology, leader: str, owner: str, account: str) -> str:
    """Return SQL that copies to an account the owner's settings that it does not set itself."""

    def of(role: str) -> dict[str | None, dict[str, str]]:
        rows = json.loads(run_sql(topology, leader, role_settings.OF_ROLE.format(literal(role))))
        return {base: role_settings.parse(setconfig) for base, setconfig in rows}

    own = of(account)
    return "".join(
        role_settings.apply_sql(account, base, found | own.get(base, {}))
        for base, found in of(owner).items()
    )


def _create_role_sql(role: str) -> str:
    """Return SQL that creates a role unless it exists."""
    statement = literal(f"CREATE ROLE {identifier(role)}")
    return f"SELECT {statement} WHERE to_regrole({literal(identifier(role))}) IS NULL \\gexec\n"


def _verifiers(run: Callable[[str], str]) -> dict[str, str]:
    return _by_role(run(VERIFIERS).splitlines())


def _by_role(rows: Sequence[str]) -> dict[str, str]:
    # A role name may contain spaces; a verifier cannot.
    return dict(row.rsplit(" ", 1) for row in rows if " " in row)


def _credentials(settings: Settings, prefix: str) -> tuple[str, str]:
    return getattr(settings, f"{prefix}_user"), getattr(settings, f"{prefix}_password").reveal()


def verifier(user: str, password: str) -> str:
    """Return a SCRAM-SHA-256 verifier with a random salt, computed by libpq."""
    connection = pq.PGconn.connect_start(b"")
    made = connection.encrypt_password(password.encode(), user.encode(), b"scram-sha-256")
    return made.decode()


def password_matches(stored: str, password: str) -> bool:
    """Tell whether a password matches a stored SCRAM-SHA-256 verifier (RFC 5802, section 3)."""
    try:
        scheme, iterations_salt, keys = stored.split("$")
        iterations, salt = iterations_salt.split(":")
        stored_key = base64.b64decode(keys.split(":")[0])
        _, expected, _, _ = ScramMechanism("SCRAM-SHA-256").make_auth_info(
            password, int(iterations), base64.b64decode(salt)
        )
    except (ValueError, ScramException):
        return False
    return scheme == "SCRAM-SHA-256" and hmac.compare_digest(expected, stored_key)


def ensure_schema(topology: Topology, leader: str) -> bool:
    """Create the cluster's own objects and grants; return whether anything was written."""
    s, digest = topology.settings, internal.schema_digest(topology.settings)
    if run_sql(topology, leader, drift.APPLIED_SCHEMA).strip() == digest:
        return False
    run_sql(topology, leader, drift.SESSION + render.template(internal.SCHEMA, s=s, digest=digest))
    return True
