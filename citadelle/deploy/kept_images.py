"""Whether the images in use are kept outside Docker: Debian will not have these versions later."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

from citadelle.base import files
from citadelle.deploy import bundled, images
from citadelle.model.cluster import Cluster


def remember(cluster: Cluster, place: Path) -> None:
    """Record that an export or a bundle has the cluster's images."""
    kept = _kept(cluster) | {images.name(cluster.topology, "pg"): str(place)}
    files.replace(cluster.home.kept_images, json.dumps(kept, indent=1).encode())


def warnings(cluster: Cluster) -> Iterator[str]:
    """Yield, in French, that a disaster recovery would have to build other images."""
    image = images.name(cluster.topology, "pg")
    here = {image} & images.known()
    if image not in _kept(cluster) and not any(map(bundled.origin, here)):
        yield (
            "les images qui relisent ces sauvegardes ne sont gardées nulle part : sans Internet, "
            "rien ne se restaurerait (« invoke airgap.export », ou « invoke backup.export »)"
        )


def _kept(cluster: Cluster) -> dict[str, str]:
    path = cluster.home.kept_images
    return dict(json.loads(path.read_bytes())) if path.is_file() else {}
