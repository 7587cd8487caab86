"""Images that a bundle brought, and that airgap-install has verified."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import SITE
from citadelle.clients import engine

# Written by airgap-install: images that it has compared with what was signed, and their identifier.
CARRIED = SITE / ".citadelle-images.json"
# The label of an image that files were added to. It names the bundle's image that lacks them,
# since labels are inherited: a later bundle may carry this image, files included.
EXTENDED = "extended"


def verified() -> dict[str, str]:
    """Return the identifiers of the images that airgap-install has verified, by name."""
    found: dict[str, str] = json.loads(CARRIED.read_bytes()) if CARRIED.is_file() else {}
    return found


def before(names: Iterable[str]) -> list[str]:
    """Return the images of earlier bundles that these were made from, by their names there."""
    origins, rows = {*map(origin, names)}, engine.images.identifiers().items()
    return sorted(name for name, one in rows if one in origins and name not in verified())


def require_same(image: str, verified: Mapping[str, str]) -> str:
    """Return an image's identifier, which must be the verified one: anybody can give its name."""
    found = engine.images.get(image).id
    if found != verified[image]:
        raise CitadelleError(
            f"L'image {image} n'est plus celle que airgap-install a vérifiée : relancez-le."
        )
    return found


def origin(image: str) -> str | None:
    """Return the identifier of the bundle's image that this one was made from, if it was."""
    return engine.images.get(image).labels.get("bundle")


def extended(image: str) -> bool:
    """Tell whether an image has files that the bundle which it was made from lacks."""
    added_to = engine.images.get(image).labels.get(EXTENDED)
    return bool(added_to) and added_to == origin(image)
