"""Controls on the settings that are fixed at startup, and on each session's resource limits."""

from __future__ import annotations

import re
from collections.abc import Iterator

import yaml

from citadelle.audit.control import Control, Finding
from citadelle.audit.reads import (
    conclude,
    inside,
    inside_command,
    on_each,
    parameters,
    parameters_command,
    sql,
    sql_command,
)
from citadelle.deploy import render
from citadelle.model.cluster import Cluster

# search_path is left out because the audit's own session sets it.
NOT_PINNED = """
SELECT name || ' : ' || source FROM pg_settings
WHERE source NOT IN ('command line', 'override')
    AND name NOT IN ('search_path', 'pgaudit.log') AND name = ANY ('{%s}');
"""
IDLE_XACT = "idle_in_transaction_session_timeout"
GOVERNOR = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'governor';"
# This prints how much a PostgreSQL process may allocate (getrlimit(2), RLIMIT_DATA).
READ_DATA_LIMIT = (
    'grep "^Max data size" "/proc/$(head -n 1 /var/lib/citadelle/pgdata/postmaster.pid)/limits"'
)


def _command_line(cluster: Cluster) -> Finding:
    [container] = [c for c in cluster.topology.containers if c.name == cluster.pg[0]]
    text = render.files(cluster.topology, container, "")["patroni.yml"]
    names = yaml.safe_load(text)["postgresql"]["parameters"]
    query = NOT_PINNED % ",".join(names)
    faults = on_each(cluster.pg, lambda node: sql(cluster, node, query))
    good = f"{len(names)} réglages fixés sur la ligne de commande, que n'emporte aucun fichier"
    return conclude(faults, good, sql_command(cluster, cluster.pg[0], query))


def _memory(cluster: Cluster) -> Finding:
    argv = ("sh", "-c", READ_DATA_LIMIT)

    def faults(node: str) -> Iterator[str]:
        if "unlimited" in (found := inside(cluster, node, *argv)):
            yield f"mémoire d'une session non bornée ({' '.join(found.split())})"
        if sql(cluster, node, GOVERNOR) != ("1",):
            yield "personne ne surveille mémoire et verrous (docker/postgres/governor.py)"

    good = "chaque session est bornée, et leur somme surveillée"
    return conclude(
        on_each(cluster.pg, faults), good, inside_command(cluster, cluster.pg[0], *argv)
    )


def _disk_and_connections(cluster: Cluster) -> Finding:
    unbounded = {
        "temp_file_limit": "-1",
        "max_slot_wal_keep_size": "-1",
        IDLE_XACT: "0",
        "reserved_connections": "0",
    }
    good = "fichiers temporaires, WAL retenu, transactions oubliées et connexions ont une borne"
    if re.fullmatch(r"0[a-z]*", dict(cluster.settings.pg_settings).get(IDLE_XACT, "")):
        del unbounded[IDLE_XACT]
        good = (
            f"Choix de PG_SETTINGS, une transaction oubliée n'est jamais coupée : {IDLE_XACT} = 0\n"
            "fichiers temporaires, WAL retenu et connexions ont une borne"
        )

    def faults(node: str) -> Iterator[str]:
        found = parameters(cluster, node)
        yield from (f"{n} = {v} : sans borne" for n, v in unbounded.items() if found[n] == v)

    return conclude(on_each(cluster.pg, faults), good, parameters_command(cluster, unbounded))


RESOURCE_CONTROLS = (
    Control("PG-40", "Réglages fixés au démarrage", ("Manuel PostgreSQL 17, 19.1",), _command_line),
    Control("PG-41", "Mémoire et verrous : une session ne prend pas tout", (), _memory),
    Control(
        "PG-42", "Disque et connexions : une session ne prend pas tout", (), _disk_and_connections
    ),
)
