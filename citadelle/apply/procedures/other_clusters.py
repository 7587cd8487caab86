"""Say what a reboot would do to the other clusters of a machine. Nothing of theirs is changed."""

from __future__ import annotations

import json
from collections.abc import Iterator

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.patroni import PatroniRole
from citadelle.machines import neighbours
from citadelle.machines.neighbours import Neighbour
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import Machine, kind_of

# A health check gives Patroni two seconds, which a busy server may exceed once.
ATTEMPTS, ANSWER_SECONDS = 3, 10


def refusals(cluster: Cluster, machine: Machine) -> list[str]:
    """Return, in French, why another cluster cannot do without this machine now."""
    roles = [text for one in neighbours.find(cluster, machine) for text in _role_refusals(one)]
    return [f"{machine.name} : {text}" for text in (*roles, *degraded(cluster, machine))]


def warnings(cluster: Cluster, machine: Machine) -> list[str]:
    """Return, in French, the nodes of other clusters that would stop with this machine."""
    return [
        f"{machine.name} porte aussi {', '.join(one.running)} du cluster « {one.name} », dont les "
        "sessions seraient coupées : « invoke machines.drain », depuis son dossier, les déplace."
        for one in neighbours.find(cluster, machine)
        if one.running
    ]


def degraded(cluster: Cluster, machine: Machine) -> Iterator[str]:
    """Yield, in French, the other clusters that would lose a second etcd or PostgreSQL node."""
    here = {
        one.name: kinds
        for one in neighbours.find(cluster, machine)
        if (kinds := {*map(kind_of, one.running)} & {"etcd", "pg"})
    }
    elsewhere = [one for one in cluster.topology.machines if here and one != machine]
    for other, found in engine.each(elsewhere, lambda one: neighbours.find(cluster, one)).items():
        for neighbour in found:
            if missing := [
                node
                for node, container in neighbour.nodes.items()
                if kind_of(node) in here.get(neighbour.name, ())
                and (container.status, container.health) != ("running", "healthy")
            ]:
                yield (
                    f"le cluster « {neighbour.name} » est déjà privé de {', '.join(missing)} sur "
                    f"{other.name}. Depuis son dossier, lancez « invoke status », et réparez-le."
                )


def _role_refusals(neighbour: Neighbour) -> Iterator[str]:
    nodes = [node for node in neighbour.nodes if kind_of(node) == "pg"]
    for node in (one for one in nodes if one in neighbour.running):
        role = _role(neighbour.nodes[node])
        if role == PatroniRole.PRIMARY:
            # Only a single-machine cluster has several PostgreSQL nodes on one machine.
            command = "down » : il n'a pas d'autre machine" if nodes[1:] else "switchover »"
            yield (
                f"le cluster « {neighbour.name} » y a son primaire, {node}. Depuis son dossier, "
                f"lancez « invoke {command}."
            )
        elif role != PatroniRole.REPLICA:
            yield (
                f"{node}, du cluster « {neighbour.name} », ne dit pas son rôle, et peut être son "
                "primaire. Depuis son dossier, lancez « invoke status », et rétablissez ce nœud."
            )


def _role(container: engine.Container) -> str | None:
    """Ask Patroni with the container's own health check, which has its port and certificates."""
    if container.status != "running" or not container.health_check:
        return None
    for _ in range(ATTEMPTS):
        with ignoring(CitadelleError, ValueError, KeyError, TypeError):
            answer = engine.execute(container.name, *container.health_check, seconds=ANSWER_SECONDS)
            return str(json.loads(answer)["role"])
    return None
