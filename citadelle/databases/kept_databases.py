"""Record the former states of databases that a restore keeps under another name.

Only this record justifies the advice to drop one: a name or a connection limit proves nothing. A
dropped database that a restore of the cluster has brought back is recorded as its own original.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import run_sql
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.topology import Topology

TABLE = """
SET LOCAL client_min_messages = warning;
CREATE TABLE IF NOT EXISTS citadelle.kept (datid oid, name text, original text);
ALTER TABLE citadelle.kept ADD COLUMN IF NOT EXISTS discard boolean;
"""
# A database that was renamed, or that serves again, no longer matches its row.
QUERY = r"""
SELECT 'SELECT jsonb_object_agg(name, original) FROM citadelle.kept
  JOIN pg_database d ON (d.oid, datname) = (datid, name)'
WHERE to_regclass('citadelle.kept') IS NOT NULL \gexec
"""
TO_DISCARD = """
SELECT to_json(ARRAY(SELECT name FROM citadelle.kept
  JOIN pg_database d ON (d.oid, datname) = (datid, name) WHERE discard AND original = {}));
"""
FORGET_GONE = "DELETE FROM citadelle.kept WHERE datid NOT IN (SELECT oid FROM pg_database);"


def record_sql(oid: int, name: str, original: str, *, discard: bool = False) -> str:
    """Return the SQL that records a kept database, for the transaction that renames it."""
    row = f"{oid}, {literal(name)}, {literal(original)}, {discard}"
    return f"{TABLE}INSERT INTO citadelle.kept VALUES ({row});\n"  # noqa: S608  # literals


def to_discard(topology: Topology, leader: str, original: str) -> list[str]:
    """Return the former states of a database that `db.load --replace` has yet to drop."""
    sql = f"BEGIN;{TABLE}{TO_DISCARD.format(literal(original))}COMMIT;"
    return list(json.loads(run_sql(topology, leader, sql)))


def read(topology: Topology, leader: str) -> dict[str, str]:
    """Return the name of each kept database, with that of the database which replaced it."""
    return dict(json.loads(run_sql(topology, leader, QUERY).strip() or "{}"))


def reopen_returned(topology: Topology, leader: str, declared: Collection[str]) -> None:
    """Reopen those of these databases that a restore has brought back and closed."""
    kept = read(topology, leader) if declared else {}
    for name in (name for name in declared if kept.get(name) == name):
        forget = f"DELETE FROM citadelle.kept WHERE name = {literal(name)};"  # noqa: S608  # a literal
        reopen = f"ALTER DATABASE {identifier(name)} CONNECTION LIMIT -1;"
        run_sql(topology, leader, f"BEGIN; {reopen} {forget} COMMIT;")


def refuse_returned(topology: Topology, leader: str, name: str) -> None:
    """Raise CitadelleError if a new database would take over the rows of a dropped one."""
    if read(topology, leader).get(name) == name:
        raise CitadelleError(
            f"Une restauration a ramené l'ancienne base « {name} », avec ses lignes. Supprimez-la "
            f"d'abord par « invoke db.drop {shlex.quote(name)} ». Pour la rouvrir telle quelle, "
            "déclarez-la dans databases.yml, puis lancez « invoke up »."
        )
