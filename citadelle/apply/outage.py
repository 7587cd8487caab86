"""What `up` cannot change while the cluster serves, as after an upgrade: networks and images."""

from __future__ import annotations

from typing import Any

from citadelle.apply import removal
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients import engine
from citadelle.clients.confined import owned
from citadelle.deploy import containers, images
from citadelle.model.cluster import Cluster


def announce(cluster: Cluster) -> None:
    """Warn that the service will be interrupted, before images are built or anything is changed."""
    found = containers.look(cluster)[0]
    running = [found[n] for n in cluster.pg if n in found and found[n]["State"]["Running"]]
    if not running:
        return
    wanted = images.name(cluster.topology, "pg", images.latest_edition(cluster.topology))
    if _renumbered(cluster):
        reason = "les réseaux changent, tout le cluster sera arrêté puis relancé"
    elif any(container["Config"]["Image"] != wanted for container in running):
        reason = "les images changent, PostgreSQL redémarrera (nœud par nœud : « invoke roll »)"
    else:
        return
    console.print(f"[yellow]⚠[/] Coupure du service à venir : {reason}. Les données restent.")


def renumber_networks(cluster: Cluster, steps: Steps) -> None:
    """Stop the cluster if one of its networks needs another subnet: Docker cannot change it.

    Raises:
        CitadelleError: with nothing stopped, when another container is on such a network.
    """
    if not (networks := _renumbered(cluster)):
        return
    attached = {one["Name"] for network in networks for one in network["Containers"].values()}
    if others := sorted(attached - {*removal.services(cluster)}):
        raise CitadelleError(
            f"Les réseaux du cluster sont à recréer, et {', '.join(others)} s'y trouve. Le cluster "
            "n'a pas été arrêté : « docker network disconnect RÉSEAU CONTENEUR », « invoke up », "
            "puis « docker network connect »."
        )
    with steps.step("Arrêt du cluster : ses réseaux changent"):
        removal.down(cluster)


def _renumbered(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the cluster's networks whose subnet is no longer the one described."""
    wanted = {f"{cluster.name}_{name}": str(net) for name, net in cluster.topology.subnets.items()}
    names = [name for name in owned(cluster, "network") if name in wanted]
    return [
        network
        for network in engine.inspect("network", *names)
        if wanted[network["Name"]] not in {one["Subnet"] for one in network["IPAM"]["Config"]}
    ]
