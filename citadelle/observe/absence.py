"""Find, once for a command, the nodes that it must do without.

A node is absent when its machine is silent, when it is frozen, or when its site was lost and has
not failed back. What it misses needs no record: the plan shows it when the node returns.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from citadelle.base.errors import CitadelleError
from citadelle.clients import ssh
from citadelle.clients.patroni import Patroni, PatroniRole
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Absence, Topology
from citadelle.observe.operations import dr_state


def find(cluster: Cluster) -> Cluster:
    """Return the cluster with its absent nodes marked; SSH no longer tries their machines."""
    topology = cluster.topology
    try:
        found, silent = containers.observe(cluster)
        lost = _lost_nodes(cluster, found, silent)
    except CitadelleError:  # the command itself reports a missing engine or a damaged record
        return cluster
    if len(silent) == len(topology.machines):
        return cluster
    ssh.given_up.update({one: silent[one.name] for one in topology.machines if one.name in silent})
    unreachable = {node for node in topology.nodes if topology.machine(node).name in silent}
    frozen = {name for name, one in found.items() if one.status == "paused"}
    names = unreachable | lost | frozen.intersection(topology.container_names)
    absence = Absence(frozenset(names), silent, after_takeover=bool(lost))
    return replace(cluster, topology=replace(topology, absence=absence))


def _lost_nodes(cluster: Cluster, found: containers.Found, silent: dict[str, str]) -> set[str]:
    """Return the nodes that a takeover has fenced, unless they are back or all are new."""
    takeover, topology = dr_state.load(cluster.home), cluster.topology
    if not (takeover and takeover.finished and takeover.node in found):
        return set()
    fenced_kinds = (*cluster.etcd, *cluster.pg, *cluster.haproxy, *cluster.pgbouncer)
    lost = {node for node in fenced_kinds if topology.datacenter(node) == takeover.lost}
    existing = [found[node] for node in lost if node in found]
    is_silent = any(topology.machine(node).name in silent for node in lost)
    if any(one.running or one.restart_policy != "no" for one in existing):
        # Some of its nodes have started by themselves.
        primaries = _primaries(cluster, found)
        if primaries & lost:
            # Either the link is still cut and each site has a primary, or the record is outdated.
            return lost if primaries - lost else set()
        return lost if is_silent else set()  # the failback needs all its machines
    return lost if existing or is_silent else set()


def _primaries(cluster: Cluster, found: containers.Found) -> set[str]:
    patroni = Patroni(cluster)
    running = [node for node in cluster.pg if node in found and found[node].running]
    return {node for node in running if patroni.state(node).get("role") == PatroniRole.PRIMARY}


def notes(topology: Topology) -> list[str]:
    """Say, in French, which nodes get no change, and what brings them level."""
    absence = topology.absence
    if not absence.names:
        return []
    return [
        f"Ces nœuds sont absents, et ne reçoivent aucun changement : {absence}. À leur retour, "
        f"« {absence.command} » les met à niveau."
    ]


def stopped_services(topology: Topology, silent: Collection[str]) -> Iterator[str]:
    """Say, in French, what has stopped with the silent machines, and how to go on."""

    def is_lost(node: str) -> bool:
        return topology.machine(node).name in silent

    def move(node: str) -> str:
        return (
            f"Si {topology.machine(node).name} ne revient pas bientôt, donnez {node} à un autre "
            "serveur dans machines.yml, puis « invoke certs up » (docs/maintenance.md)."
        )

    for node in filter(is_lost, topology.backup):
        yield (
            f"Sans {node}, les sauvegardes et l'archivage du WAL sont arrêtés : ce qui s'écrit "
            f"maintenant ne se restaurerait pas, et le WAL attend sur les nœuds. {move(node)}"
        )
    watching = [node for node in topology.watch if not is_lost(node)]
    for node in filter(is_lost, topology.watch):
        if watching:
            yield f"Sans {node}, {watching[0]} envoie seul les alertes."
        else:
            yield f"Sans {node}, plus aucune alerte ne part. {move(node)}"
    if entries := [node for node in (*topology.haproxy, *topology.pgbouncer) if is_lost(node)]:
        yield (
            f"Ces entrées sont fermées : {', '.join(entries)}. Une application qui ne connaît "
            "qu'elles doit en prendre une autre (« invoke status » donne leurs adresses)."
        )


def require_present(topology: Topology, node: str) -> None:
    """Raise CitadelleError if a node's machine is silent."""
    if reason := topology.absence.silent.get(topology.machine(node).name):
        raise CitadelleError(
            f"{reason}\n{node} est sur cette machine, et rien n'a été touché. Relancez à son "
            "retour, ou remplacez-la (docs/maintenance.md#remplacer-un-serveur-perdu)."
        )


def including(cluster: Cluster, node: str) -> Cluster:
    """Return the cluster in which a frozen node is present, because it is about to be restarted."""
    topology = cluster.topology
    left = replace(topology.absence, names=topology.absence.names - {*topology.services(node)})
    return replace(cluster, topology=replace(topology, absence=left))


def excluding(cluster: Cluster, nodes: Iterable[str]) -> Cluster:
    """Return the cluster in which these nodes are absent too, because the operator says so."""
    topology = cluster.topology
    more = replace(topology.absence, names=topology.absence.names.union(nodes))
    return replace(cluster, topology=replace(topology, absence=more))
