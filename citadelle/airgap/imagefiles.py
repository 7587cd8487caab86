"""Write the reproducible tar files of a bundle: the container images, and the bundle itself.

Members have a fixed order, no owner and no timestamp of their own. Images are saved under tags
that are not specific to a cluster.
"""

from __future__ import annotations

import json
from pathlib import Path

from citadelle.airgap.archives import rewrite_images
from citadelle.airgap.room import explain_write_errors
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.model.topology import Topology

IMAGES_ARCHIVE, IMAGES_LISTING, RAW_ARCHIVE = "images.tar", "images.json", "images.partial"
BASE = "base"


def local_image_names(topology: Topology, base: str) -> dict[str, str]:
    """Return the local name of each image by build stage, with the base image last."""
    return {stage: images.name(topology, stage) for stage in images.STAGES} | {BASE: base}


def images_size(topology: Topology, base: str) -> int:
    """Estimate the archive's size in bytes: the base image plus each image's own layers."""
    *stages, base_size = map(images.size, local_image_names(topology, base).values())
    return base_size + sum(one - base_size for one in stages)


def save_images(topology: Topology, base: str, folder: Path) -> None:
    """Write the images' archive and its JSON listing. The same images give the same bytes.

    Raises:
        CitadelleError: an image is missing, or the disk is full.
    """
    own = images.suffix(topology.settings)
    names = {
        stage: images.bundle_name(stage, own=own) for stage in local_image_names(topology, base)
    }
    raw = folder / RAW_ARCHIVE
    with explain_write_errors(folder / IMAGES_ARCHIVE):
        folder.mkdir(parents=True)
        try:
            for stage, name in local_image_names(topology, base).items():
                engine.images.tag(name, names[stage])
            engine.images.save(names.values(), raw)
        finally:
            engine.images.remove(*images.known().intersection(names.values()))
        identifiers = rewrite_images(raw, folder / IMAGES_ARCHIVE)
        raw.unlink()
        rows = {
            stage: {
                "name": names[stage],
                "id": identifiers[names[stage]],
                "size": images.size(name),
            }
            for stage, name in local_image_names(topology, base).items()
        }
        text = json.dumps(rows, indent=1) + "\n"
        (folder / IMAGES_LISTING).write_text(text, encoding="utf-8")
