"""Whether the images in use are kept outside Docker: Debian will not have these versions later."""

from __future__ import annotations

import json
from collections.abc import Container, Iterator
from pathlib import Path

from citadelle.base import files
from citadelle.clients import engine
from citadelle.deploy import bundled, images
from citadelle.model.cluster import Cluster


def remember(cluster: Cluster, place: Path) -> None:
    """Record that an export or a bundle has the cluster's images."""
    image = images.name(cluster.topology, "pg")
    kept = _kept(cluster) | dict.fromkeys((image, engine.images.get(image).id), str(place))
    files.replace(cluster.home.kept_images, json.dumps(kept, indent=1).encode())


def warnings(cluster: Cluster) -> Iterator[str]:
    """Yield, in French, that a disaster recovery would have to build other images."""
    if not _is_kept(images.name(cluster.topology, "pg"), _kept(cluster)):
        yield (
            "les images qui relisent ces sauvegardes ne sont gardées nulle part : sans Internet, "
            "rien ne se restaurerait (« invoke airgap.export », ou « invoke backup.export »)"
        )


def _is_kept(image: str, kept: Container[str]) -> bool:
    if image not in images.known() or not bundled.origin(image):
        return image in kept
    # By identifier: the image of an earlier bundle may have had the same name.
    return not bundled.extended(image) or engine.images.get(image).id in kept


def _kept(cluster: Cluster) -> dict[str, str]:
    path = cluster.home.kept_images
    return dict(json.loads(path.read_bytes())) if path.is_file() else {}
