"""Identify the images that came from an air-gap bundle and that airgap-install verified."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import SITE
from citadelle.clients import engine

# airgap-install lists here, with their IDs, the images that it checked against what was signed.
VERIFIED_FILE = SITE / ".citadelle-images.json"
# The label of an image to which files were added. Its value is the ID of the bundle image that
# lacks them, because labels are inherited: a later bundle may carry this image, files included.
EXTENDED_LABEL = "extended"


def verified_ids() -> dict[str, str]:
    """Return the identifiers of the images that airgap-install has verified, by name."""
    found: dict[str, str] = (
        json.loads(VERIFIED_FILE.read_bytes()) if VERIFIED_FILE.is_file() else {}
    )
    return found


def earlier_bundle_images(names: Iterable[str]) -> list[str]:
    """Return the names of the images of earlier bundles from which these images were derived."""
    origins, rows = {*map(bundle_origin, names)}, engine.images.identifiers().items()
    return sorted(name for name, one in rows if one in origins and name not in verified_ids())


def require_verified(image: str, verified: Mapping[str, str]) -> str:
    """Return an image's ID, after checking that it is the verified one: anybody can retag."""
    found = engine.images.get(image).id
    if found != verified[image]:
        raise CitadelleError(
            f"L'image {image} n'est plus celle que airgap-install a vérifiée : relancez-le."
        )
    return found


def bundle_origin(image: str) -> str | None:
    """Return the ID of the bundle image from which this image was derived, if any."""
    return engine.images.get(image).labels.get("bundle")


def is_extended(image: str) -> bool:
    """Tell whether an image has files that the bundle image it was derived from lacks."""
    added_to = engine.images.get(image).labels.get(EXTENDED_LABEL)
    return bool(added_to) and added_to == bundle_origin(image)
