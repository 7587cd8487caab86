"""Read and change the files in the cluster's volumes from a one-off container."""

from __future__ import annotations

from collections.abc import Sequence

from citadelle.clients.oneoff import namespace
from citadelle.clients.oneoff.confined import Confined, Volume
from citadelle.model.cluster import Cluster

# A data directory of a few GiB is deleted within seconds.
SECONDS = 120
# The directory may be absent: Podman creates it when a container first starts, Docker earlier.
WIPE = 'if [ -d "/volume/$1" ]; then find "/volume/$1" -mindepth 1 -delete; fi'
# This lists a directory, and prints nothing if it is absent.
CONTENT = 'if [ -d "/volume/$1" ]; then ls -A "/volume/$1"; fi'


def wipe(cluster: Cluster, node: str, directory: str, uid: int, image: str = "") -> None:
    """Empty a directory of a node's data volume, running as the directory's owner."""
    run(cluster, f"data-{node}", WIPE, directory, user=uid, image=image)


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

    By default it uses the image of the node's pause container, which must then exist.
    """
    mount = Volume(f"{cluster.name}_{volume}", "/volume")
    image = image or namespace.image(cluster.topology, volume.partition("-")[2])
    container = Confined(image, user=f"{user}:{user}", rights=rights, mounts=[mount])
    return container.run("sh", "-c", script, "sh", *arguments, seconds=SECONDS)
