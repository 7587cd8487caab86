"""Refuse, before anything is touched, what cannot be done while nodes are absent."""

from __future__ import annotations

from citadelle.apply.plan import diff
from citadelle.apply.plan.planner import Plan
from citadelle.base.errors import CitadelleError
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology


def check(cluster: Cluster, plan: Plan) -> None:
    """Raise CitadelleError if this plan needs an absent node."""
    if cluster.topology.absence.names and (
        reason := _missing_service(cluster, plan) or _unsafe_change(cluster, plan)
    ):
        raise error(cluster.topology, f"{reason}. Rien n'a été touché")


def error(topology: Topology, reason: str) -> CitadelleError:
    """Return an error that names the silent machines and the absent nodes, then the reason."""
    absence = topology.absence
    return CitadelleError("\n".join([*absence.silent.values(), f"Sans {absence}, {reason}."]))


def _missing_service(cluster: Cluster, plan: Plan) -> str:
    topology, health = cluster.topology, plan.observed.health
    if not preflight.nodes_with_data(cluster):
        return "un cluster ne se crée pas : lancez « invoke machines.check »"
    if health.leader and not topology.is_present(health.leader):
        return (
            f"le primaire {health.leader} est hors de portée : attendez le failover (« invoke "
            "status »), ou rétablissez l'accès à sa machine"
        )
    has_majority = 2 * len(topology.present(cluster.etcd)) > len(cluster.etcd)
    has_quorum = any(member.healthy for member in health.etcd)
    if not (has_majority or has_quorum or topology.absence.after_takeover):
        return "etcd n'a pas de quorum : rallumez-les, ou voyez « invoke dr.promote --plan »"
    return ""


def _unsafe_change(cluster: Cluster, plan: Plan) -> str:
    topology, seen = cluster.topology, plan.observed
    if changed := ", ".join(one.name for one in diff.cluster_wide(plan.desired, seen)):
        return (
            f"{changed} ne peut pas changer, car ils ne rejoindraient plus le cluster : remettez "
            "l'ancienne valeur jusqu'à leur retour"
        )
    for node in sorted(topology.absence.names.intersection(topology.nodes)):
        if seen.record and not _was_installed(topology, node, seen.record.inputs.get(node, "")):
            return (
                f"{node} ne peut pas être installé là où machines.yml le place : choisissez une "
                "machine en service, ou remplacez toutes celles qui manquent "
                "(docs/maintenance.md#remplacer-un-serveur-perdu)"
            )
    if new := {*topology.present(cluster.etcd)} - preflight.nodes_with_data(cluster):
        return f"{min(new)} n'entre pas dans etcd : retirez sa ligne de machines.yml"
    return ""


def _was_installed(topology: Topology, node: str, recorded: str) -> bool:
    address = topology.machine(node).address
    return address in recorded.split(", ") if address else bool(recorded)
