"""Name the UNLOGGED tables that a change of primary empties, since they are not replicated."""

from __future__ import annotations

import json

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import printable
from citadelle.databases import every_database
from citadelle.model.topology import Topology

SHOWN_TABLES = 20
# The databases that contain an init fork, which only UNLOGGED relations have.
UNLOGGED_DATABASES = """
SELECT coalesce(json_agg(datname ORDER BY datname), '[]') FROM pg_database
WHERE datconnlimit <> -2
  AND EXISTS (SELECT FROM pg_ls_dir('base/' || oid, true, false) AS f WHERE f LIKE '%\\_init');
"""
# A table is judged by its file's size, which takes no lock and runs no application function.
UNLOGGED_TABLES = """
SELECT coalesce(json_agg(oid::regclass::text ORDER BY relname), '[]') FROM pg_class
WHERE CASE WHEN relpersistence = 'u' AND relkind = 'r'
  THEN (pg_stat_file(pg_relation_filepath(oid), true)).size > 0 END;
"""


def unlogged_warning(topology: Topology, leader: str) -> str:
    """Name, in French, the UNLOGGED tables that a change of primary would empty, if any."""
    try:
        run = every_database.on_node(topology, leader)
        databases = json.loads(run(UNLOGGED_DATABASES, "postgres"))
        answers = every_database.read(run, UNLOGGED_TABLES, databases)
    except CitadelleError:
        return f"les tables UNLOGGED seront vidées ; {leader} n'a pas dit s'il en a"
    tables = [
        f"celles de la base {database.name} (non lue : {database.reason})"
        for database in answers.unread
    ]
    for name, output in answers.outputs.items():
        tables += [f"{table} (base {name})" for table in json.loads(output)]
    if not tables:
        return ""
    names = ", ".join(tables[:SHOWN_TABLES])
    if len(tables) > SHOWN_TABLES:
        names += f" et {quantity(len(tables) - SHOWN_TABLES, 'autre')}"
    return f"tables UNLOGGED vidées : {printable(names)} ; ALTER TABLE … SET LOGGED les garde"
