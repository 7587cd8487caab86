"""Load a restored table with its owner's rights, without the owner's password.

The table's checks, indexes and triggers are the application's code. In a superuser's session, that
code could undo a SET ROLE. A temporary member of the owner therefore logs in by itself, from a
confined container, as the role of `invoke db.load` does.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager

from psycopg.conninfo import make_conninfo

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.clients.oneoff import namespace
from citadelle.clients.postgres import run_sql
from citadelle.databases import accounts, role_settings
from citadelle.databases.dump import loader
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.topology import Topology
from citadelle.shared.dumps import LOADER

# config/postgresql/pg_hba.conf.j2 admits this role from the loopback only.
ROLE = f"{LOADER}_table"
# Ends the role's sessions, then lists the databases in which the application gave it something.
RELEASE = rf"""
SELECT count(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity WHERE usename = '{ROLE}' \gset
SELECT coalesce(json_agg(DISTINCT coalesce(datname, 'postgres')), '[]')
FROM pg_shdepend LEFT JOIN pg_database d ON d.oid = dbid WHERE refobjid = to_regrole('{ROLE}');
"""  # noqa: S608  # ours
# Like the owner's own sessions, this one gets the value's bytes whatever the database's encoding.
SET_CONFIG = r"""
SELECT set_config({}, convert_from(decode($1, 'hex'), getdatabaseencoding()), false)
\bind '{}' \g /dev/null
"""


@contextmanager
def created(topology: Topology, leader: str, database: str, owner: str) -> Iterator[str]:
    """Create the role for the block, and yield its password, which expires after ten minutes."""
    _drop(topology, leader)  # a command that was killed has left it
    password = secrets.token_hex(32)
    # The rows are read as the owner's sessions read them, with the same lc_monetary for example.
    rows = dict(json.loads(run_sql(topology, leader, role_settings.OF_ROLE.format(literal(owner)))))
    settings = role_settings.parse([*rows.get(None, ()), *rows.get(database, ())])
    alterations = "".join(
        role_settings.alter_sql(f"ROLE {ROLE}", name, value) for name, value in settings.items()
    )
    sql = f"""{accounts.HIDE_FROM_LOGS}
BEGIN;
CREATE ROLE {ROLE} LOGIN PASSWORD '{accounts.verifier(ROLE, password)}' IN ROLE {identifier(owner)};
SELECT format('ALTER ROLE {ROLE} VALID UNTIL %L', now() + interval '10 min') \\gexec
{alterations}
ALTER ROLE {ROLE} SET role = {literal(owner)};
COMMIT;
"""
    try:
        run_sql(topology, leader, sql)
        yield password
    finally:
        try:
            _drop(topology, leader)
        except CitadelleError as error:  # the outcome of the load matters more
            text = f"Le rôle provisoire {ROLE} reste jusqu'à la prochaine table restaurée : {error}"
            warn(text)


def secrets_sql(topology: Topology, owner: str) -> str:
    """Return psql's lines that give the owner's secret settings to its session.

    The values are parameters, which the statistics and the list of sessions do not show.
    """
    return "".join(
        SET_CONFIG.format(literal(name), secret.value.encode().hex())
        for name, secret in topology.settings.catalog.secrets_of(owner).items()
    )


def command(topology: Topology, leader: str, database: str, *psql: str) -> list[str]:
    """Return the command that runs ``psql`` as the role, on the primary's loopback."""
    # No CA file is mounted: SCRAM with channel binding authenticates the server.
    dsn = make_conninfo(
        host="127.0.0.1",
        port=topology.settings.pg_port,
        dbname=database,
        user=ROLE,
        sslmode="require",
        channel_binding="require",
        client_encoding="UTF8",
    )
    container = loader.confined(topology, leader, f"container:{namespace.owner(topology, leader)}")
    return container.command(*psql, f"--dbname={dsn}", stdin=True)


def _drop(topology: Topology, leader: str) -> None:
    for database in json.loads(run_sql(topology, leader, RELEASE)):
        run_sql(topology, leader, f"DROP OWNED BY {ROLE} CASCADE;", database=database)
    run_sql(topology, leader, f"DROP ROLE IF EXISTS {ROLE};")
