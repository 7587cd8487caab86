"""What a running component reads again without a restart: who may enter, and into which databases.

``delivery.RELOADED`` names the files: a change of these alone replaces no container.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbouncer, postgres
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.roles import Container, Role
from citadelle.model.topology import Topology

# A database of PgBouncer's: its port at HAProxy, and the connections that it may open.
DATABASE = re.compile(
    r"^(\w+) = .*?\bport=(\d+) .*?\bpool_size=(\d+) max_db_connections=(\d+)", re.MULTILINE
)
# What PostgreSQL would not take, as it sees the file (manual, 52.10).
ERRORS = """
SELECT line_number || ' : ' || error FROM pg_hba_file_rules WHERE error IS NOT NULL;
"""
# `change` is when the delivery wrote the file. Rules are read by the postmaster soon afterwards.
RELOAD = """
SELECT pg_reload_conf() FROM pg_stat_file(current_setting('hba_file')) AS file
WHERE file.change > pg_conf_load_time();
"""


def poolers(cluster: Cluster) -> list[str]:
    """Make the poolers that serve other databases than they should read theirs again.

    Not one whose port is closed: `status` says what to do about it.
    """
    known = (c for c in cluster.topology.containers if c.role is Role.PGBOUNCER)
    open_ = [c for c in known if pgbouncer.listens(cluster.topology, c.name)]
    return [container.name for container in open_ if _read_again(cluster, container)]


def _read_again(cluster: Cluster, pooler: Container) -> bool:
    text = render.files(cluster.topology, pooler, "")["databases.ini"]
    wanted = {name: tuple(rest) for name, *rest in DATABASE.findall(text)}
    with pgbouncer.opened(cluster, pooler.name) as console:
        if pgbouncer.served(console) == wanted:
            return False
        pgbouncer.read_again(console)
        return True


def pg_hba(topology: Topology, nodes: Sequence[str]) -> list[str]:
    """Make running nodes read their pg_hba.conf again if it is newer; return those that do.

    Raises:
        CitadelleError: when PostgreSQL would refuse a line; the rules in force stay.
    """
    for node in nodes:
        if wrong := postgres.run_sql(topology, node, ERRORS).strip():
            raise CitadelleError(
                f"pg_hba.conf de {node}, ligne {wrong}. Les règles en vigueur restent, mais "
                "PostgreSQL ne redémarrerait pas : corrigez PG_HBA_EXTRA dans .env, puis "
                "« invoke up »."
            )
    return [node for node in nodes if postgres.run_sql(topology, node, RELOAD).strip() == "t"]
