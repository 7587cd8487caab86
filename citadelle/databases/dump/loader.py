r"""Run a dump as an unprivileged role, in a confined container.

A dump is untrusted code, and so are the defaults, checks and index expressions that its rows
trigger. The role logs in directly, so that no RESET leads back to the superuser, and psql rejects
meta-commands (``\restrict``). Only one load runs at a time: callers hold the operator's lock.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from typing import IO

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, streams
from citadelle.clients.oneoff import namespace
from citadelle.clients.oneoff.confined import Confined, Mount
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import accounts
from citadelle.databases.dump.rewrite import Roles
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.topology import Topology

# The name of the role (config/postgresql/pg_hba.conf.j2), and of the database during the load.
LOADER = "citadelle_load"
# This group lets owners create objects, as OWNER TO requires; the dump's own grants come last.
CREATORS = "citadelle_load_owners"
# The empty database that a loaded one has replaced.
REPLACED = "citadelle_load_replaced"
# The role comment that identifies a role as created for a dump.
DUMP_ROLE_COMMENT = "Citadelle : venu avec un pg_dump"
NOBODY = 65534
UNLIMITED = {
    "statement_timeout": 0,
    "lock_timeout": 0,
    "transaction_timeout": 0,
    "idle_session_timeout": 0,
    "temp_file_limit": -1,
    "log_min_duration_statement": -1,
    "default_transaction_read_only": 0,
}
PSQL = 'read -r PGPASSWORD; export PGPASSWORD; exec psql -X -v ON_ERROR_STOP=1 -At -d "$1"'
# PostgreSQL only warns of a GRANT or a REVOKE that does nothing.
UNGRANTED = ("WARNING:  no privileges", "WARNING:  not all privileges")
LAST = b"RESET ROLE;\nSET client_min_messages = error;\nANALYZE;\n"
TERMINATE_SESSIONS = f"""
SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = '{LOADER}';
"""  # noqa: S608  # ours
CLEANUP = f"""
DROP DATABASE IF EXISTS {LOADER} WITH (FORCE);
DROP DATABASE IF EXISTS {REPLACED} WITH (FORCE);
{TERMINATE_SESSIONS}
DROP ROLE IF EXISTS {LOADER}, {CREATORS};
SELECT format('DROP ROLE %I', rolname) FROM pg_roles r
WHERE shobj_description(oid, 'pg_authid') = '{DUMP_ROLE_COMMENT}' AND NOT rolcanlogin
AND rolname <> ALL (ARRAY[{{}}]::name[])
AND NOT EXISTS (SELECT FROM pg_shdepend WHERE refobjid = r.oid) \\gexec
"""  # noqa: S608  # ours


def clear(topology: Topology, leader: str) -> None:
    """Remove the leftovers of a load, even a killed one, and the unused roles created for dumps."""
    declared = ", ".join(literal(role.name) for role in topology.settings.catalog.roles)
    run_sql(topology, leader, CLEANUP.format(declared), seconds=CHECKPOINT_SECONDS)


def confined(topology: Topology, leader: str, network: str = "none", *mounts: Mount) -> Confined:
    """Return a container of the primary's image, on its machine, without access to its files."""
    node = topology.container(leader)
    image = engine.containers.get(node).image_id
    # Logging is off, because Docker would keep a copy of all the data that passes through.
    return Confined(image, network, NOBODY, mounts=mounts, logged=False, init=True)


def create_roles(topology: Topology, leader: str, roles: Roles) -> None:
    """Create the roles that a dump needs, without LOGIN."""
    sql = "".join(
        f"CREATE ROLE {name}; COMMENT ON ROLE {name} IS '{DUMP_ROLE_COMMENT}';\n"
        for name in map(identifier, sorted(roles.new))
    )
    run_sql(topology, leader, f"BEGIN;\n{sql}COMMIT;")


def run(topology: Topology, leader: str, roles: Roles, sql: Iterable[bytes]) -> int:
    """Run a dump in the temporary database, then ANALYZE; return the number of rows copied."""
    password, ungranted, rows = _create_loader(topology, leader, roles), [], 0
    # No CA file is mounted: SCRAM with channel binding authenticates the server.
    dsn = (
        f"host=127.0.0.1 port={topology.settings.pg_port} dbname={LOADER} user={LOADER} "
        "sslmode=require channel_binding=require client_encoding=UTF8"
    )

    def feed(pipe: IO[bytes]) -> None:
        pipe.write(f"{password}\n\\restrict {secrets.token_hex(32)}\n".encode())
        pipe.writelines(sql)
        pipe.write(LAST)

    def on_message(message: str) -> None:
        if any(warning in message for warning in UNGRANTED):
            ungranted.append(message)

    container = confined(topology, leader, f"container:{namespace.owner(topology, leader)}")
    argv, line = container.command("sh", "-c", PSQL, "sh", dsn, stdin=True), b""
    try:
        with streams.pipe_through("Le chargement", argv, feed, on_message) as lines:
            for line in lines:
                rows += int(line[5:]) if line[:5] == b"COPY " and line[5:-1].isdigit() else 0
    except CitadelleError as error:
        hint = "\n« invoke up » ouvre l'entrée à ce rôle." if "pg_hba.conf" in str(error) else ""
        raise CitadelleError(f"{error}{hint}") from None
    if ungranted:
        raise CitadelleError("\n".join(("Des droits n'ont pas pu être repris :", *ungranted)))
    if line != b"ANALYZE\n":
        raise CitadelleError("Le chargement s'est arrêté avant la fin du dump.")
    _drop_loader(topology, leader, roles)
    return rows


def _create_loader(topology: Topology, leader: str, roles: Roles) -> str:
    """Create the loader role and return its password, which expires after ten minutes."""
    password = secrets.token_hex(32)
    owners = ", ".join(map(identifier, sorted({roles.owner, *roles.kept})))
    settings = "".join(f"ALTER ROLE {LOADER} SET {k} = {v};\n" for k, v in UNLIMITED.items())
    sql = f"""{accounts.HIDE_FROM_LOGS}
BEGIN;
CREATE ROLE {LOADER} LOGIN PASSWORD '{accounts.verifier(LOADER, password)}' IN ROLE {owners};
SELECT format('ALTER ROLE {LOADER} VALID UNTIL %L', now() + interval '10 min') \\gexec
{settings}
CREATE ROLE {CREATORS} ROLE {owners};
GRANT CONNECT ON DATABASE {LOADER} TO {LOADER};
GRANT CREATE, TEMPORARY ON DATABASE {LOADER} TO {CREATORS};
ALTER DEFAULT PRIVILEGES FOR ROLE {LOADER} GRANT ALL ON SCHEMAS TO {CREATORS};
SELECT format('GRANT ALL ON SCHEMA %I TO {CREATORS}', nspname) FROM pg_namespace
WHERE pg_get_userbyid(nspowner) = {literal(roles.owner)} \\gexec
COMMIT;
"""  # noqa: S608  # quoted
    run_sql(topology, leader, sql, database=LOADER)
    return password


def _drop_loader(topology: Topology, leader: str, roles: Roles) -> None:
    sql = f"""{TERMINATE_SESSIONS}
REASSIGN OWNED BY {LOADER} TO {identifier(roles.owner)};
DROP OWNED BY {LOADER};
DROP OWNED BY {CREATORS};
DROP ROLE {LOADER}, {CREATORS};
"""
    run_sql(topology, leader, sql, database=LOADER, seconds=CHECKPOINT_SECONDS)
