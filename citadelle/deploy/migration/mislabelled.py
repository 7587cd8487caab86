"""Remove the containers and networks that another folder created under this cluster's name.

Releases up to 1.4.0 did so when this cluster's ``.env`` was exported in the shell. Such objects
carry the other folder's authority and addresses, but they hold no data.
"""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import Machine


def of_other_authority(cluster: Cluster, kind: str, machine: Machine) -> list[str]:
    """Return a machine's objects that have the cluster's name and another authority."""
    named = engine.names(kind, machines=[machine], cluster=cluster.name)
    return sorted({*named} - {*owned(cluster, kind, [machine])})


def find(cluster: Cluster, kind: str, machine: Machine) -> list[str]:
    """Return those objects if the volumes prove that the name belongs to this cluster alone.

    A real cluster of the same name has volumes of its own, created before any container.
    """
    found = of_other_authority(cluster, kind, machine)
    if not found or of_other_authority(cluster, "volume", machine):
        return []
    return found if owned(cluster, "volume", [machine]) else []


def remove(cluster: Cluster, steps: Steps) -> None:
    """Remove the containers and networks that another folder created under this cluster's name."""

    def remove_from(machine: Machine) -> None:
        try:
            names = find(cluster, "container", machine)
            networks = find(cluster, "network", machine)
        except CitadelleError:  # the plan reports a silent machine or missing certificates
            return
        if names or networks:
            with steps.step("Retrait des conteneurs créés depuis un autre dossier"):
                for batch in containers.stop_batches(names):
                    engine.containers.stop(*batch)
                engine.containers.remove(*names)
                engine.containers.stop(*_without_pod(cluster, machine))
                engine.networks.remove(*networks)

    engine.each(cluster.topology.reachable, remove_from)


def _without_pod(cluster: Cluster, machine: Machine) -> list[str]:
    """Return the containers whose pause container is gone; the plan would wait for their answer."""
    found = engine.containers.find(*owned(cluster, "container", [machine]))
    present = {one.id for one in found}
    return [one.name for one in found if one.lasting and one.joined and one.joined not in present]
