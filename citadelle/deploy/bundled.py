"""Images that a bundle brought, and that airgap-install has verified."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import SITE
from citadelle.clients import engine

# Written by airgap-install: images that it has compared with what was signed, and their identifier.
CARRIED = SITE / ".citadelle-images.json"


def verified() -> dict[str, str]:
    """Return the identifiers of the images that airgap-install has verified, by name."""
    found: dict[str, str] = json.loads(CARRIED.read_bytes()) if CARRIED.is_file() else {}
    return found


def before(names: Iterable[str]) -> list[str]:
    """Return the images of earlier bundles that these were made from, by their names there."""
    origins = {origin(image) for image in engine.inspect("image", *names)}
    form = "--format={{.Repository}}:{{.Tag}} {{.ID}}"
    rows = map(str.split, engine.docker("image", "ls", "--no-trunc", form).splitlines())
    return sorted(name for name, one in rows if one in origins and name not in verified())


def require_same(image: str, verified: Mapping[str, str]) -> str:
    """Return an image's identifier, which must be the verified one: anybody can give its name."""
    found = str(engine.inspect("image", image)[0]["Id"])
    if found != verified[image]:
        raise CitadelleError(
            f"L'image {image} n'est plus celle que airgap-install a vérifiée : relancez-le."
        )
    return found


def origin(image: Mapping[str, Any]) -> str | None:
    """Return the identifier of the bundle's image that this one was made from, if it was."""
    labels: Mapping[str, str] = image["Config"].get("Labels") or {}
    return labels.get("fr.citadelle.bundle")
