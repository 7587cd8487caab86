"""UNLOGGED tables that hold rows: a standby has none of them, so a switchover empties them."""

from __future__ import annotations

import json

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import printable
from citadelle.clients import postgres
from citadelle.model.topology import Topology

SHOWN = 20
# Those with an init fork, which only UNLOGGED relations have.
DATABASES = """
SELECT coalesce(json_agg(datname ORDER BY datname), '[]') FROM pg_database
WHERE datallowconn AND datconnlimit <> -2
  AND EXISTS (SELECT FROM pg_ls_dir('base/' || oid, true, false) AS f WHERE f LIKE '%\\_init');
"""
# By the size of its file: that takes no lock, and runs none of an application's functions.
TABLES = """
SELECT coalesce(json_agg(oid::regclass::text ORDER BY relname), '[]') FROM pg_class
WHERE CASE WHEN relpersistence = 'u' AND relkind = 'r'
  THEN (pg_stat_file(pg_relation_filepath(oid), true)).size > 0 END;
"""


def warning(topology: Topology, leader: str) -> str:
    """Return what a change of primary would empty, in French; nothing without such a table."""
    try:
        found = [
            f"{table} (base {name})"
            for name in json.loads(postgres.run_sql(topology, leader, DATABASES))
            for table in json.loads(postgres.run_sql(topology, leader, TABLES, database=name))
        ]
    except CitadelleError:
        return f"les tables UNLOGGED seront vidées ; {leader} n'a pas dit s'il en a"
    more = f" et {quantity(len(found) - SHOWN, 'autre')}" if len(found) > SHOWN else ""
    names = printable(", ".join(found[:SHOWN]) + more)
    return names and f"tables UNLOGGED vidées : {names} ; ALTER TABLE … SET LOGGED les garde"
