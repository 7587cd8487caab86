"""What lies in the cluster's volumes, read and changed from a short-lived container."""

from __future__ import annotations

from collections.abc import Sequence

from citadelle.clients import namespace
from citadelle.clients.confined import Confined, Volume
from citadelle.model.cluster import Cluster

# A data directory of some Gio goes within seconds.
SECONDS = 120
# Podman gives a new volume its directory at a container's first start, Docker at its creation.
WIPE = 'if [ -d "/volume/$1" ]; then find "/volume/$1" -mindepth 1 -delete; fi'
# Prints what a directory holds; an absent one holds nothing.
CONTENT = 'if [ -d "/volume/$1" ]; then ls -A "/volume/$1"; fi'


def wipe(cluster: Cluster, node: str, directory: str, uid: int) -> None:
    """Delete all that a directory of a node's data volume holds, as its owner."""
    run(cluster, f"data-{node}", WIPE, directory, user=uid)


def content(cluster: Cluster, node: str, directory: str, uid: int, image: str = "") -> list[str]:
    """Return the names in a directory of a node's data volume."""
    return run(cluster, f"data-{node}", CONTENT, directory, user=uid, image=image).split()


def run(
    cluster: Cluster,
    volume: str,
    script: str,
    *arguments: str,
    user: int,
    rights: Sequence[str] = (),
    image: str = "",
) -> str:
    """Run a shell script on one of the cluster's volumes, mounted at /volume.

    Without an ``image``, the node must have containers: that of its network is used.
    """
    mount = Volume(f"{cluster.name}_{volume}", "/volume")
    image = image or namespace.image(cluster.topology, volume.partition("-")[2])
    container = Confined(image, user=f"{user}:{user}", rights=rights, mounts=[mount])
    return container.run("sh", "-c", script, "sh", *arguments, seconds=SECONDS)
