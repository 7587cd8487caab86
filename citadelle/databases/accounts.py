"""PostgreSQL's roles and grants: brought to what .env says, on the primary, by its local socket.

Passwords travel as SCRAM verifiers made by libpq here, so that no server log can hold one
(RFC 5802; PostgreSQL manual, 20.5).
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Callable, Sequence
from functools import partial

from psycopg import pq

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import run_sql
from citadelle.deploy import render
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.variables import READER, SECOND

# Roles that Patroni makes at bootstrap; here only their passwords are kept up to date.
PATRONI_ROLES = ("postgres", "replicator", "rewind")
OWN_ROLES = ("app", "monitoring", "pgbouncer_auth")
# By which an account that only reads is known as ours.
READS = "Citadelle : compte de lecture"
# A verifier is neither in pg_stat_activity nor among the slow statements of the log.
UNSEEN = "SET track_activities = off; SET log_min_duration_statement = -1;\n"
SCHEMA = "postgresql/schema.sql.j2"
VERIFIERS = "SELECT rolname || ' ' || coalesce(rolpassword, '-') FROM pg_authid WHERE rolcanlogin;"
APPLIED = r"""
SELECT 'SELECT digest FROM citadelle.schema_version'
WHERE to_regclass('citadelle.schema_version') IS NOT NULL \gexec
"""


def ensure(topology: Topology, leader: str) -> bool:
    """Create what is missing, correct what differs; return whether anything was written."""
    changed = ensure_roles(topology, partial(run_sql, topology, leader))
    return ensure_schema(topology, leader) or changed


def pending(topology: Topology, leader: str) -> tuple[str, ...]:
    """Return, in French, what `ensure` would write."""
    *roles, last = run_sql(topology, leader, f"{VERIFIERS}\n\\echo - -\n{APPLIED}").splitlines()
    known, s = _by_role(roles), topology.settings
    pairs = (_credentials(s, prefix) for prefix in (*PATRONI_ROLES, *OWN_ROLES))
    found = [
        f"mot de passe de {u}" for u, password in pairs if not verifies(known.get(u, ""), password)
    ]
    return (*found, *(["bases et droits"] if last != _digest(s) else []))


def ensure_roles(
    topology: Topology,
    run: Callable[[str], str],
    prefixes: Sequence[str] = (*PATRONI_ROLES, *OWN_ROLES),
) -> bool:
    """Give the roles that log in the passwords of .env; ``run`` runs SQL as the superuser."""
    known = _verifiers(run)
    orders = []
    for prefix in prefixes:
        user, password = _credentials(topology.settings, prefix)
        if user in known and verifies(known[user], password):
            continue
        verb = "ALTER" if user in known else "CREATE"
        orders.append(f"{verb} ROLE \"{user}\" LOGIN PASSWORD '{verifier(user, password)}';\n")
    if orders:
        run(UNSEEN + "".join(orders))
    return bool(orders)


def others(topology: Topology, leader: str) -> list[str]:
    """Return the roles that have no database of their name: they are for something else."""
    sql = "SELECT rolname FROM pg_roles WHERE rolname NOT IN (SELECT datname FROM pg_database);"
    return run_sql(topology, leader, sql).split()


def may_enter(topology: Topology, leader: str, role: str) -> bool:
    """Tell whether a role was already given a password."""
    return role in _verifiers(partial(run_sql, topology, leader))


def give_password(topology: Topology, leader: str, role: str, password: str) -> None:
    """Let a role log in with this password, and no other, from now on."""
    order = f"ALTER ROLE \"{role}\" LOGIN PASSWORD '{verifier(role, password)}';"
    run_sql(topology, leader, UNSEEN + order)


def make_second(topology: Topology, leader: str, role: str) -> str:
    """Make a second account of an application, without a password yet; return its name.

    Whoever changes from one to the other owns and may do the same.
    """
    name = f"{role}{SECOND}"
    rights = f'GRANT "{role}" TO "{name}"; ALTER ROLE "{name}" SET role = \'{role}\';'
    run_sql(topology, leader, _made(name) + rights)
    return name


def make_reader(topology: Topology, leader: str, database: str) -> str:
    """Make the account that reads all of a database, without a password yet; return its name.

    Not by pg_read_all_data: it also reads everybody's password verifiers.
    """
    owner = topology.settings.databases[database]
    name = f"{owner}{READER}"
    known = f"SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = '{name}';"  # noqa: S608  # a name of .env's, checked there
    if run_sql(topology, leader, known) not in ("", f"{READS}\n"):
        raise CitadelleError(
            f"PostgreSQL a déjà un rôle « {name} », fait par quelqu'un d'autre : renommez-le "
            "(ALTER ROLE … RENAME TO …)."
        )
    rights = f'GRANT CONNECT ON DATABASE "{database}" TO "{name}";'
    comment = f"COMMENT ON ROLE \"{name}\" IS '{READS}';"
    run_sql(topology, leader, _made(name) + rights + comment)
    reads = render.template("postgresql/lecture.sql.j2", owner=owner, reader=name)
    run_sql(topology, leader, reads, database=database)
    return name


def _made(role: str) -> str:
    """Return SQL that makes a role unless it is there."""
    there = f"SELECT FROM pg_roles WHERE rolname = '{role}'"
    return f"SELECT 'CREATE ROLE \"{role}\"' WHERE NOT EXISTS ({there}) \\gexec\n"


def _verifiers(run: Callable[[str], str]) -> dict[str, str]:
    return _by_role(run(VERIFIERS).splitlines())


def _by_role(rows: Sequence[str]) -> dict[str, str]:
    # Somebody's role may have a name with blanks; a verifier has none.
    return dict(row.rsplit(" ", 1) for row in rows if " " in row)


def _credentials(settings: Settings, prefix: str) -> tuple[str, str]:
    return getattr(settings, f"{prefix}_user"), getattr(settings, f"{prefix}_password").reveal()


def verifier(user: str, password: str) -> str:
    """Return a SCRAM-SHA-256 verifier with a random salt, as libpq makes it."""
    connection = pq.PGconn.connect_start(b"")
    made = connection.encrypt_password(password.encode(), user.encode(), b"scram-sha-256")
    return made.decode()


def verifies(stored: str, password: str) -> bool:
    """Tell whether a password matches a stored SCRAM-SHA-256 verifier (RFC 5802, section 3)."""
    try:
        scheme, iterations_salt, keys = stored.split("$")
        iterations, salt = iterations_salt.split(":")
        stored_key = base64.b64decode(keys.split(":")[0])
        salted = hashlib.pbkdf2_hmac(
            "sha256", password.encode(), base64.b64decode(salt), int(iterations)
        )
    except ValueError:
        return False
    if scheme != "SCRAM-SHA-256":
        return False
    client_key = hmac.digest(salted, b"Client Key", "sha256")
    return hmac.compare_digest(hashlib.sha256(client_key).digest(), stored_key)


def ensure_schema(topology: Topology, leader: str) -> bool:
    """Create databases and grants, and change no password; return whether anything was written."""
    digest = _digest(topology.settings)
    if _applied(topology, leader) == digest:
        return False
    run_sql(topology, leader, render.template(SCHEMA, s=topology.settings, digest=digest))
    return True


def _digest(settings: Settings) -> str:
    return hashlib.sha256(render.template(SCHEMA, s=settings, digest="").encode()).hexdigest()


def _applied(topology: Topology, leader: str) -> str:
    return run_sql(topology, leader, APPLIED).strip()
