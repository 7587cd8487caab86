"""Promote the most advanced node when Patroni cannot choose, after losing etcd or a primary."""

from __future__ import annotations

import json
import statistics
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import yaml

from citadelle.apply.nodes import divergence
from citadelle.backup import timelines
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_advancing
from citadelle.clients import etcd, postgres
from citadelle.clients.patroni import Patroni, PatroniRole
from citadelle.deploy import render
from citadelle.machines import data_volumes, preflight
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe.diagnosis import NOBODY
from citadelle.shared.data_paths import PGDATA
from citadelle.shared.etcd_keys import QUARANTINE, TIMELINES

STALLED_SECONDS, ANSWER_SECONDS = 180, 10
# Without a primary, replay ends by waiting for more WAL.
REPLAY = """
SELECT pg_last_wal_replay_lsn() - '0/0', wait_event = 'RecoveryRetrieveRetryInterval'
FROM pg_stat_activity WHERE backend_type = 'startup'"""
IDENTIFIER = f"""
if [ -e {PGDATA}/global/pg_control ]; then
  od -An -N8 -tu8 {PGDATA}/global/pg_control
fi"""


@dataclass(frozen=True, order=True)
class Position:
    """How far a node has replayed; a later timeline has every commit acknowledged before it."""

    timeline: int
    lsn: int

    def __str__(self) -> str:
        return f"timeline {self.timeline}, {self.lsn >> 32:X}/{self.lsn & 0xFFFFFFFF:X}"


def identifiers(cluster: Cluster) -> dict[str, str]:
    """Return the system identifier of each node that has data."""
    nodes = sorted(preflight.nodes_with_data(cluster) & {*cluster.pg})
    output = {node: data_volumes.run_on_node(cluster, node, IDENTIFIER).strip() for node in nodes}
    return {node: identifier for node, identifier in output.items() if identifier}


def suspend(cluster: Cluster) -> None:
    """If PostgreSQL data exist, seed a blank etcd so that Patroni promotes no node.

    The quarantines are found again from the data. This must run before Patroni can log in to etcd.
    """
    client = etcd.Etcd(cluster)
    done = client.call("/kv/range", etcd.key_of(f"{etcd.prefix(cluster.topology)}sync")).get("kvs")
    if done:
        return
    system_identifiers = identifiers(cluster)
    if not system_identifiers:
        return
    shared = yaml.safe_load(render.dynamic_configuration(cluster.topology))
    identifier = statistics.mode(system_identifiers.values())
    values = {
        "config": json.dumps(shared),
        "sync": json.dumps({"leader": NOBODY}),
        "initialize": identifier,
    }
    readers = {
        node: divergence.on_volumes(cluster.topology, node)
        for node in system_identifiers
        if system_identifiers[node] == identifier
    }
    for node in divergence.diverged(readers, lambda: _stray_timelines(cluster)):
        values[QUARANTINE + node] = etcd.DIVERGED
    etcd.write_keys(client, etcd.Keys(), values)


def suspended(cluster: Cluster) -> bool:
    """Tell whether promotion is still suspended, with no primary chosen since `suspend`."""
    return etcd.read_keys(cluster).complete == [NOBODY]


def candidates(cluster: Cluster) -> list[str]:
    """Return the nodes that are not in quarantine."""
    held = etcd.read_keys(cluster).below(QUARANTINE)
    return [node for node in cluster.pg if node not in held]


def elect(cluster: Cluster) -> None:
    """Appoint the most advanced node; raise CitadelleError if a node's position is unknown."""
    advice = "« invoke failover --plan » dit ce que coûterait de s'en passer."
    if empty := sorted({*cluster.pg} - {*identifiers(cluster)}):
        raise CitadelleError(f"{', '.join(empty)} n'a pas de données non plus. {advice}")
    nodes = candidates(cluster)
    found = positions(cluster, nodes, f"« invoke up » attend encore ce nœud ; {advice}")
    found = without_stray_timelines(cluster, found)
    node = most_advanced(cluster.topology, found)
    if found[node] < max(found.values()):
        raise CitadelleError(f"Le nœud le plus avancé a priority: 0 (machines.yml). {advice}")
    appoint(cluster, etcd.read_keys(cluster), node)


def positions(cluster: Cluster, nodes: Iterable[str], advice: str) -> dict[str, Position]:
    """Return each node's final position, once it has replayed all the WAL that it has."""
    patroni = Patroni(cluster)
    final: dict[str, Position] = {}

    def replaying(node: str) -> str:
        try:
            output = postgres.run_sql(cluster.topology, node, REPLAY, seconds=ANSWER_SECONDS)
        except CitadelleError:
            return f"{node} démarre"
        if not output.strip():
            state = patroni.state(node)
            if state.get("role") == PatroniRole.PRIMARY:
                # Patroni promotes a synchronous standby by itself.
                final[node] = Position(int(state.get("timeline") or 0), 0)
                return ""
        lsn, _, ended = output.strip().partition("|")
        timeline = patroni.state(node).get("timeline") if ended == "t" else None
        if not timeline:
            return f"{node} rejoue son WAL ({lsn})"
        final[node] = Position(int(timeline), int(lsn))
        return ""

    def missing() -> str | None:
        reasons = [replaying(node) for node in nodes if node not in final]
        return ", ".join(filter(None, reasons)) or None

    wait_advancing(missing, "Rejeu du WAL", STALLED_SECONDS, advice)
    return final


def without_stray_timelines(cluster: Cluster, found: dict[str, Position]) -> dict[str, Position]:
    """Leave out the nodes that were promoted without the lock, unless there are no others."""
    strays = _stray_timelines(cluster)
    return {node: end for node, end in found.items() if end.timeline not in strays} or found


def _stray_timelines(cluster: Cluster) -> set[int]:
    known = timelines.observe(cluster.topology)
    return set(known.strays) if known else set()


def archived_timeline(cluster: Cluster) -> int:
    """Return the highest timeline that the backup repository knows of; 0 if it does not answer."""
    known = timelines.observe(cluster.topology)
    return known.free - 1 if known else 0


def skip_timelines(cluster: Cluster) -> None:
    """Record the timeline that the next promotion must exceed (docker/overrides/promotion.py)."""
    keys = etcd.read_keys(cluster)
    name = f"{TIMELINES}{keys.texts.get('initialize')}"
    taken = max(int(keys.json(name).get("timeline", 0)), archived_timeline(cluster))
    etcd.put_key(cluster, name, json.dumps({"timeline": taken}))


def most_advanced(topology: Topology, found: Mapping[str, Position]) -> str:
    """Return the promotable node that loses the least; machines.yml's priority breaks a tie."""
    if not (allowed := sorted(filter(topology.priority, found))):
        raise CitadelleError(
            "Aucun nœud promouvable ne répond : « invoke up », ou « invoke restore »."
        )
    return max(allowed, key=lambda name: (found[name], topology.priority(name)))


def appoint(cluster: Cluster, seen: etcd.Keys, node: str, left_out: Iterable[str] = ()) -> None:
    """Have Patroni promote this node and no other; those ``left_out`` keep their data, stopped."""
    skip_timelines(cluster)
    values = {"sync": json.dumps({"leader": node}), "failover": json.dumps({"member": node})}
    etcd.write_keys(
        etcd.as_root(cluster), seen, {QUARANTINE + name: node for name in left_out} | values
    )


def release_empty(cluster: Cluster) -> None:
    """End the quarantine of nodes that have no data to keep: their machine was replaced."""
    if held := {*etcd.read_keys(cluster).below(QUARANTINE)}:
        empty = (held & {*cluster.topology.present(cluster.pg)}) - {*identifiers(cluster)}
        etcd.delete_keys(cluster, *(QUARANTINE + node for node in empty))
