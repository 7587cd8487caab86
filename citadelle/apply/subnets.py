"""Stop the cluster when a subnet changes: Docker cannot change it under running containers."""

from __future__ import annotations

from citadelle.apply import teardown
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.confined import owned
from citadelle.model.cluster import Cluster


def renumber_networks(cluster: Cluster, steps: Steps) -> None:
    """Stop the cluster if one of its networks needs another subnet: Docker cannot change it.

    Raises:
        CitadelleError: with nothing stopped, when another container is on such a network.
    """
    if not (networks := _renumbered(cluster)):
        return
    attached = {name for network in networks for name in network.members}
    if others := sorted(attached - {*teardown.services(cluster)}):
        raise CitadelleError(
            f"Les réseaux du cluster sont à recréer, et {', '.join(others)} s'y trouve. Le cluster "
            "n'a pas été arrêté : « docker network disconnect RÉSEAU CONTENEUR », « invoke up », "
            "puis « docker network connect »."
        )
    with steps.step("Arrêt du cluster : ses réseaux changent"):
        teardown.down(cluster)


def _renumbered(cluster: Cluster) -> list[engine.networks.Network]:
    """Return the cluster's networks whose subnet is no longer the one described."""
    wanted = {f"{cluster.name}_{name}": str(net) for name, net in cluster.topology.subnets.items()}
    names = [name for name in owned(cluster, "network") if name in wanted]
    return [one for one in map(engine.networks.get, names) if wanted[one.name] not in one.subnets]
