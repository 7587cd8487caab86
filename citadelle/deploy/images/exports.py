"""Record the images that were exported, and warn about those that no bundle holds."""

from __future__ import annotations

import json
from collections.abc import Container, Iterator
from pathlib import Path

from citadelle.base import files
from citadelle.clients import engine
from citadelle.deploy.images.availability import bundle_origin, is_extended, known
from citadelle.deploy.images.naming import name
from citadelle.model.cluster import Cluster


def record_export(cluster: Cluster, place: Path) -> None:
    """Record that an export or a bundle contains the cluster's images."""
    image = name(cluster.topology, "pg")
    exported = _exports(cluster) | dict.fromkeys((image, engine.images.get(image).id), str(place))
    files.replace(cluster.home.kept_images, json.dumps(exported, indent=1).encode())


def export_warnings(cluster: Cluster) -> Iterator[str]:
    """Yield a French warning if the images were never exported: Debian drops old packages."""
    if not _is_exported(name(cluster.topology, "pg"), _exports(cluster)):
        yield (
            "les images qui relisent ces sauvegardes ne sont gardées nulle part : sans Internet, "
            "rien ne se restaurerait (« invoke airgap.export », ou « invoke backup.export »)"
        )


def _is_exported(image: str, exported: Container[str]) -> bool:
    if image not in known() or not bundle_origin(image):
        return image in exported
    # Compare by ID, because the image of an earlier bundle may have had the same name.
    return not is_extended(image) or engine.images.get(image).id in exported


def _exports(cluster: Cluster) -> dict[str, str]:
    path = cluster.home.kept_images
    return dict(json.loads(path.read_bytes())) if path.is_file() else {}
