"""Find which images the engine has, and which of them come from a verified bundle."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import SITE
from citadelle.clients import engine
from citadelle.deploy.images.naming import (
    EXTENDED_LABEL,
    STAGES,
    bundle_name,
    current_edition,
    edition_of,
    name,
    needed,
    tags,
)
from citadelle.model.topology import Topology

# airgap-install lists here, with their IDs, the images that it checked against what was signed.
VERIFIED_FILE = SITE / ".citadelle-images.json"


def missing(
    topology: Topology, edition: str | None = None, present: set[str] | None = None
) -> list[str]:
    """Return the `needed` stages without an image in ``present``, by default the local engine."""
    present = present or known(_own(topology))
    return [stage for stage in needed(topology) if name(topology, stage, edition) not in present]


def available(topology: Topology) -> dict[str, str]:
    """Return, by stage, the names of the `needed` images and of the others that are built."""
    present = known(_own(topology))
    wanted = needed(topology)
    names = {stage: name(topology, stage) for stage in STAGES}
    return {stage: image for stage, image in names.items() if stage in wanted or image in present}


def _own(topology: Topology) -> str:
    return f"{topology.settings.cluster_name}/*"


def known(pattern: str = "") -> set[str]:
    """Return the names of the engine's images; a pattern is faster, as each match is sized."""
    return {*engine.images.identifiers(pattern)}


def sizes(topology: Topology) -> dict[str, int]:
    """Return the size of each image, in bytes (layers that images share count in each)."""
    return {stage: size(name(topology, stage)) for stage in STAGES}


def size(image: str) -> int:
    """Return an image's size unpacked; with containerd's store, `inspect` gives it compressed."""
    return sum(step.size for step in engine.images.history(image))


def latest_edition(
    topology: Topology, present: set[str] | None = None, running: Collection[str] = ()
) -> str:
    """Return the latest edition that is here, even from a bundle, or in the ``running`` images.

    It is older than the current edition only if a bundle brought it and nothing else is available.
    """
    present = present or known(_own(topology))
    own = editions(present, name(topology, "pod", ""))
    own = {one for one in own if not missing(topology, one, present)}
    brought = editions(verified_ids(), bundle_name("pod", "", topology.settings))
    # A running image whose sources have not changed stays, so the others are built in its edition.
    prefixes = tuple(f"{stage}:{digest}" for stage, digest in tags(topology, "").items())
    unchanged = {image for image in running if image.partition("/")[2].startswith(prefixes)}
    in_use = {edition_of(image) for image in unchanged}
    can_be_fetched = in_use - {edition_of(image) for image in running if image not in unchanged}
    latest = max({current_edition(), *own, *brought, *in_use})
    if brought and latest not in own | can_be_fetched:
        return max(brought)
    return latest


def editions(names: Iterable[str], first: str) -> set[str]:
    """Return the editions of an image among ``names``; ``first`` is its name without an edition."""
    return {one.removeprefix(first).removeprefix("-") for one in names if one.startswith(first)}


def ready(topology: Topology) -> dict[str, str]:
    """Return the images that a build would reuse, by stage; nothing if one must be built."""
    edition = latest_edition(topology)
    present = known()
    own = {stage: name(topology, stage, edition) for stage in STAGES}
    brought = {stage: bundle_name(stage, edition, topology.settings) for stage in STAGES}
    for names, usable in ((own, present), (brought, present & verified_ids().keys())):
        reusable = {stage: image for stage, image in names.items() if image in usable}
        if reusable.keys() >= {*needed(topology)}:
            return reusable
    return {}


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
