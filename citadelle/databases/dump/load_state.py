"""A database that is whole, noted until it is declared and open: its command can then finish."""

from __future__ import annotations

import json
from typing import Any

from citadelle.clients.postgres import run_sql
from citadelle.databases.dump.loader import LOADER
from citadelle.model.parsing.quoting import literal
from citadelle.model.topology import Topology

# By its oid, which it keeps when it takes its name.
NOTED = """
SET client_min_messages = warning;
CREATE TABLE IF NOT EXISTS citadelle.loaded (base oid, command text, outcome text);
INSERT INTO citadelle.loaded SELECT oid, {}, {} FROM pg_database WHERE datname = {};
"""
FOUND = r"""
SELECT format('SELECT outcome FROM citadelle.loaded WHERE base = %s::oid AND command = %L', oid, {})
FROM pg_database WHERE datname = {} AND to_regclass('citadelle.loaded') IS NOT NULL \gexec
"""
FORGOTTEN = """
DELETE FROM citadelle.loaded WHERE base NOT IN (SELECT oid FROM pg_database WHERE datname <> {});
"""


def note(topology: Topology, leader: str, command: str, outcome: object) -> None:
    """Record what a command has loaded, before the database takes its name."""
    run_sql(topology, leader, NOTED.format(*map(literal, (command, json.dumps(outcome), LOADER))))


def find(topology: Topology, leader: str, name: str, command: str) -> dict[str, Any]:
    """Return what this command noted of the database of this name; nothing once it finished."""
    said = run_sql(topology, leader, FOUND.format(literal(command), literal(name)))
    return dict(json.loads(said.strip() or "{}"))


def forget(topology: Topology, leader: str, name: str) -> None:
    """Remove the note of a database, and those of databases that are gone."""
    run_sql(topology, leader, FORGOTTEN.format(literal(name)))
