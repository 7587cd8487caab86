"""Find the containers and networks that another folder created under this cluster's name.

Releases up to 1.4.0 did so when this cluster's ``.env`` was exported in the shell. Such objects
carry the other folder's authority and addresses, but they hold no data.
"""

from __future__ import annotations

from citadelle.clients import engine
from citadelle.clients.oneoff.confined import owned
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
