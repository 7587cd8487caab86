"""Refuse a planned change of primary that would empty UNLOGGED tables, which are not replicated.

An operation calls `check` before its first change, and the switchover itself calls it again.
"""

from __future__ import annotations

import json

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import printable
from citadelle.clients import etcd
from citadelle.databases import every_database
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import disks

OPTION = "--discard-unlogged"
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


def check(cluster: Cluster, leader: str | None, *, accepted: bool) -> None:
    """Raise CitadelleError if replacing this primary would lose rows, unless that is accepted."""
    if accepted or not leader:
        return
    tables = at_risk(cluster.topology, leader)
    # A primary whose disk is full is failed over, whatever the operator's command does.
    if tables and not disks.is_data_full(etcd.read_keys(cluster), leader):
        raise CitadelleError(
            f"Un changement de primaire viderait ces tables UNLOGGED : {tables}.\n"
            "Gardez leurs lignes par ALTER TABLE … SET LOGGED, ou videz-les par TRUNCATE, puis "
            f"relancez. Pour accepter leur perte, ajoutez {OPTION}."
        )


def announcement(topology: Topology, leader: str) -> str:
    """Say, in French and for a plan, what `check` would refuse, if anything."""
    tables = at_risk(topology, leader)
    return f"refusé sans {OPTION}, qui vide ces tables UNLOGGED : {tables}" if tables else ""


def at_risk(topology: Topology, leader: str) -> str:
    """List, in French, the UNLOGGED tables that have rows or could not be examined."""
    try:
        run = every_database.on_node(topology, leader)
        databases = json.loads(run(UNLOGGED_DATABASES, "postgres"))
        answers = every_database.read(run, UNLOGGED_TABLES, databases)
    except CitadelleError as error:
        return printable(f"celles de {leader} (non lu : {every_database.reason(error)})")
    tables = [
        f"celles de la base {database.name} (non lue : {database.reason})"
        for database in answers.unread
    ]
    for name, output in answers.outputs.items():
        tables += [f"{table} (base {name})" for table in json.loads(output)]
    names = ", ".join(tables[:SHOWN_TABLES])
    if len(tables) > SHOWN_TABLES:
        names += f" et {quantity(len(tables) - SHOWN_TABLES, 'autre')}"
    return printable(names)
