"""Build each part of a bundle into its own subfolder."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from citadelle.airgap import archives, debs, disk_space, manual, sbom, source, wheels
from citadelle.airgap.rpms import FOLDER as RPMS
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, warn
from citadelle.base.workspace import ROOT
from citadelle.deploy.images import image_build
from citadelle.model.topology import Topology

# The images that contain Patroni's wheels in addition to Debian packages.
_WITH_PATRONI = ("pg", "tools")
# Sizes in bytes for the free space check, measured in November 2026 and rounded up.
_WHEELS, _DEBIAN, _SBOM, _SOURCES = 250_000_000, 270_000_000, 30_000_000, 20_000_000
_MANUAL = 5_000_000


@dataclass(frozen=True)
class BundleBuild:
    """The inputs of a bundle that is being built, and its working folder."""

    topology: Topology
    base: str
    machine: str
    folder: Path
    steps: Steps

    def images(self) -> Mapping[str, str]:
        """Return the local name of each image, by build stage."""
        return archives.local_image_names(self.topology, self.base)


def write_tools(build: BundleBuild) -> None:
    """Copy the airgap-verify and airgap-install scripts."""
    for path in source.tools():
        shutil.copyfile(path, build.folder / path.name)
        (build.folder / path.name).chmod(0o755)


def write_repository(build: BundleBuild) -> None:
    """Write the source archive."""
    with build.steps.step("Dépôt"):
        source.archive(build.folder / "repository")


def write_manual(build: BundleBuild) -> None:
    """Write the manual as a static site."""
    with build.steps.step("Manuel"):
        manual.build(build.folder / "manual")


def write_wheels(build: BundleBuild) -> None:
    """Write the wheels for every supported Python version."""
    wheels.gather(build.folder / "wheels", build.machine, build.steps)


def write_images(build: BundleBuild) -> None:
    """Write the images' archive."""
    with build.steps.step("Images"):
        archives.save_images(build.topology, build.base, build.folder / "images")


def write_debs(build: BundleBuild) -> None:
    """Write the Debian packages."""
    debs.gather(build.folder / "debian", build.topology.settings, build.steps)


def copy_rpms(build: BundleBuild) -> None:
    """Copy the output of ``invoke airgap.rpms``: its lists, and any packages that it downloaded."""
    if not any(RPMS.rglob("*.txt")):
        warn(
            "Pas de RPM : dist/rpms est vide. Pour des machines RHEL, lancez "
            "d'abord « invoke airgap.rpms --download »."
        )
        return
    with build.steps.step("RPM"):
        unfinished = shutil.ignore_patterns("*.part")
        shutil.copytree(RPMS, build.folder / "rpms", ignore=unfinished)


def write_sboms(build: BundleBuild) -> None:
    """Write the SBOMs and licences of the wheels and images that the bundle holds."""
    packed = sorted(build.folder.glob("wheels/**/*.whl"))
    listing = build.folder / "images" / archives.IMAGES_LISTING
    texts = {"LICENSE": (ROOT / "LICENSE").read_bytes()}
    with build.steps.step("SBOM et licences"):
        if packed:
            _write_cyclonedx(build, "wheels", sbom.of_wheels(packed))
            texts |= {
                f"python/{k}": v for w in packed for k, v in sbom.wheel_licence_texts(w).items()
            }
        if listing.is_file():
            found = list(_inspect_images(build, json.loads(listing.read_text(encoding="utf-8"))))
            _write_cyclonedx(build, "images", _components(found))
            _warn_unlicensed(set().union(*(one.unlicensed() for _, one in found)))
            debian_texts = chain.from_iterable(one.texts.items() for _, one in found)
            texts |= {f"debian/{name}.txt": text for name, text in debian_texts}
        sbom.write_licences(build.folder / "licences", texts)


def _inspect_images(
    build: BundleBuild, listing: Mapping[str, Mapping[str, str]]
) -> Iterator[tuple[str, sbom.Image]]:
    for stage, image in build.images().items():
        row = listing[stage]
        yield stage, sbom.inspect_image(image, row["name"], row["id"])


def _warn_unlicensed(packages: set[str]) -> None:
    if packages:
        warn(
            f"{len(packages)} paquets Debian sans fichier de licence : "
            f"{', '.join(sorted(packages))}. Une base (BASE_IMAGE) qui les efface ?"
        )


def _components(found: list[tuple[str, sbom.Image]]) -> Iterator[sbom.Component]:
    patroni = sbom.of_wheels(image_build.WHEELS.glob("*.whl"))
    yield from patroni
    for stage, image in found:
        yield image.component(patroni if stage in _WITH_PATRONI else [])
        yield from (image.system, *image.packages)


def _write_cyclonedx(
    build: BundleBuild, what: str, components: Iterator[sbom.Component] | list[sbom.Component]
) -> None:
    target = build.folder / "sbom" / f"{what}.cdx.json"
    target.parent.mkdir(exist_ok=True)
    text = sbom.document(components, f"citadelle-{what}", source.version(), source.commit_date())
    target.write_text(text, encoding="utf-8")


# The parts are built in this order: the SBOM reads what the others have written.
PARTS: Mapping[str, Callable[[BundleBuild], None]] = {
    "repository": write_repository,
    "manual": write_manual,
    "wheels": write_wheels,
    "images": write_images,
    "debian": write_debs,
    "rpms": copy_rpms,
    "sbom": write_sboms,
}


def check_selection(wanted: Collection[str]) -> None:
    """Refuse a selection that has an SBOM but nothing for it to describe.

    Raises:
        CitadelleError: ``sbom`` is requested without ``wheels`` or ``images``.
    """
    if "sbom" in wanted and {"wheels", "images"}.isdisjoint(wanted):
        raise CitadelleError(
            "La part « sbom » décrit les roues et les images : ajoutez « wheels » ou « images » à "
            "--only, ou retirez « sbom »."
        )


def space_needed(build: BundleBuild, wanted: tuple[str, ...], *, tar: bool) -> dict[Path, int]:
    """Return the bytes that an export will write to the bundle's folder and to each cache."""
    sizes = {"repository": _SOURCES, "wheels": _WHEELS, "debian": _DEBIAN, "sbom": _SBOM}
    sizes |= {"manual": _MANUAL, "rpms": disk_space.used_bytes(RPMS)}
    if "images" in wanted:
        sizes["images"] = archives.images_size(build.topology, build.base)
    total = sum(sizes[part] for part in wanted)
    # Add the larger of the temporary output of `docker save` and the bundle's own tar file.
    total += max(total if tar else 0, sizes.get("images", 0))
    caches = {"wheels": wheels.CACHE, "debian": debs.CACHE}
    missing = {
        caches[p]: max(0, sizes[p] - disk_space.used_bytes(caches[p]))
        for p in caches
        if p in wanted
    }
    return {build.folder: total, **missing}
