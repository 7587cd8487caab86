"""Promoting the most advanced node when Patroni cannot choose: etcd's data or a primary lost."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import yaml

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_advancing
from citadelle.clients import dcs, postgres
from citadelle.clients.patroni import Patroni
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.operate import volumes
from citadelle.operate.diagnosis import NOBODY

STALLED_SECONDS, ANSWER_SECONDS = 180, 10
# Without a primary, replay ends by waiting for more WAL.
REPLAY = """
SELECT pg_last_wal_replay_lsn() - '0/0', wait_event = 'RecoveryRetrieveRetryInterval'
FROM pg_stat_activity WHERE backend_type = 'startup'"""
IDENTIFIER = f"""
if [ -e {volumes.PGDATA}/global/pg_control ]; then
  od -An -N8 -tu8 {volumes.PGDATA}/global/pg_control
fi"""


@dataclass(frozen=True, order=True)
class Position:
    """How far a node has replayed; a later timeline has all that the earlier acknowledged."""

    timeline: int
    lsn: int

    def __str__(self) -> str:
        return f"timeline {self.timeline}, {self.lsn >> 32:X}/{self.lsn & 0xFFFFFFFF:X}"


def suspend(cluster: Cluster) -> list[str]:
    """After the loss of etcd's data, let nobody be promoted; return the nodes to choose from.

    None when etcd knows the cluster, or there is none yet.
    """
    keys = dcs.read(cluster)
    if "initialize" in keys.texts and keys.complete != [NOBODY]:
        return []
    said = {node: volumes.within(cluster, node, IDENTIFIER).strip() for node in cluster.pg}
    found = {node: identifier for node, identifier in said.items() if identifier}
    if len({*found.values()}) > 1:
        listed = ", ".join(f"{node} : {identifier}" for node, identifier in found.items())
        raise CitadelleError(
            f"etcd a perdu ses données, et les nœuds ne sont pas du même cluster ({listed}). "
            "Videz le volume de l'intrus, puis « invoke up »."
        )
    if found:
        shared = yaml.safe_load(render.dynamic_configuration(cluster.topology))
        values = {"config": json.dumps(shared), "sync": json.dumps({"leader": NOBODY})}
        dcs.write(cluster, keys, values | {"initialize": min(found.values())})
    return [*found]


def positions(cluster: Cluster, nodes: Iterable[str], advice: str) -> dict[str, Position]:
    """Return where each node ends, once it has replayed all that it has."""
    patroni, found = Patroni(cluster), dict[str, Position]()

    def replaying(node: str) -> str:
        try:
            said = postgres.run_sql(cluster.topology, node, REPLAY, seconds=ANSWER_SECONDS)
        except CitadelleError:
            return f"{node} démarre"
        lsn, _, ended = said.strip().partition("|")
        if ended != "t" or not (timeline := patroni.state(node).get("timeline")):
            return f"{node} rejoue son WAL ({lsn})"
        found[node] = Position(int(timeline), int(lsn))
        return ""

    def missing() -> str | None:
        return ", ".join(filter(None, (replaying(n) for n in nodes if n not in found))) or None

    wait_advancing(missing, "Rejeu du WAL", STALLED_SECONDS, advice)
    return found


def most_advanced(topology: Topology, found: Mapping[str, Position]) -> str:
    """Return who loses least; among equals, whom machines.yml prefers."""
    node = max(sorted(found), key=lambda name: (found[name], topology.priority(name)))
    if not topology.priority(node):
        raise CitadelleError(
            f"{node} est le plus avancé, mais sa priority est 0 : changez-la dans machines.yml, "
            "puis « invoke up »."
        )
    return node


def appoint(cluster: Cluster, seen: dcs.Keys, node: str, left_out: Iterable[str] = ()) -> None:
    """Have Patroni promote this node and no other; those ``left_out`` keep their data, stopped."""
    values = {"sync": json.dumps({"leader": node}), "failover": json.dumps({"member": node})}
    dcs.write(cluster, seen, {dcs.QUARANTINE + name: node for name in left_out} | values)
