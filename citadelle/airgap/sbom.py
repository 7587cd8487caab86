"""Describe a bundle's images and wheels in CycloneDX 1.6 (ECMA-424), and collect their licences.

The serial number is derived from the content and the date is that of the commit, so the same
inputs give the same file.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

from citadelle.airgap import licences, lock
from citadelle.base.files import digest
from citadelle.clients.confined import Confined
from citadelle.deploy import packages
from citadelle.deploy.packages import Package

VERSION = "1.6"
_TRIVY_SOURCE_PROPERTIES = ("aquasecurity:trivy:SrcName", "aquasecurity:trivy:SrcVersion")


@dataclass(frozen=True, order=True)
class Component:
    """An SBOM component; ``reference`` is a package URL, or the name of an image or system."""

    reference: str
    kind: str
    name: str
    version: str
    licences: tuple[str, ...] = ()
    sha256: tuple[str, ...] = ()
    needs: tuple[str, ...] = field(default=(), compare=False)
    properties: Mapping[str, str] = field(default_factory=dict, compare=False)

    def row(self) -> dict[str, Any]:
        """Return the component as a CycloneDX object."""
        row: dict[str, Any] = {"bom-ref": self.reference, "type": self.kind, "name": self.name}
        row["version"] = self.version
        if self.reference.startswith("pkg:"):
            row["purl"] = self.reference
        if self.licences:
            row["licenses"] = [{"license": {"name": one}} for one in self.licences]
        if self.sha256:
            row["hashes"] = [{"alg": "SHA-256", "content": one} for one in self.sha256]
        if self.properties:
            row["properties"] = [{"name": k, "value": v} for k, v in self.properties.items()]
        return row


def document(components: Iterable[Component], about: str, version: str, moment: datetime) -> str:
    """Return a CycloneDX document with the sorted components and the images' dependencies."""
    found = sorted({one.reference: one for one in components}.values())
    body: dict[str, Any] = {
        "components": [one.row() for one in found],
        "dependencies": [
            {"ref": one.reference, "dependsOn": sorted(one.needs)} for one in found if one.needs
        ],
    }
    serial = uuid.uuid5(uuid.NAMESPACE_OID, json.dumps(body, sort_keys=True) + about + version)
    head = {
        "bomFormat": "CycloneDX",
        "specVersion": VERSION,
        "serialNumber": f"urn:uuid:{serial}",
        "version": 1,
        "metadata": {
            "timestamp": f"{moment:%Y-%m-%dT%H:%M:%SZ}",
            "component": {"type": "application", "name": about, "version": version},
        },
    }
    return json.dumps({**head, **body}, ensure_ascii=False, indent=1) + "\n"


def of_wheels(paths: Iterable[Path]) -> list[Component]:
    """Describe wheels; builds of one version for several Pythons form a single component."""
    by_version: dict[tuple[str, str], list[Path]] = {}
    for path in sorted(paths):
        by_version.setdefault(lock.name_and_version(path), []).append(path)
    return [_wheel(*identity, wheels) for identity, wheels in sorted(by_version.items())]


def _wheel(name: str, version: str, wheels: Sequence[Path]) -> Component:
    declared = licences.wheel_licence_names(licences.wheel_metadata(wheels[0]))
    sums = {digest(wheel, "sha256") for wheel in wheels}
    reference = f"pkg:pypi/{name}@{quote(version)}"
    return Component(reference, "library", name, version, tuple(declared), tuple(sorted(sums)))


@dataclass(frozen=True)
class Image:
    """An image's name in the bundle, its ID, and its system, packages and licence texts."""

    name: str
    identifier: str
    system: Component
    packages: tuple[Component, ...]
    texts: Mapping[str, bytes]

    def unlicensed(self) -> set[str]:
        """Return the packages that have no copyright file."""
        return {one.name for one in self.packages} - set(self.texts)

    def component(self, wheels: Iterable[Component] = ()) -> Component:
        """Return the image as a component; ``wheels`` are its Python dependencies."""
        name, _, tag = self.name.rpartition(":")
        needs = tuple(one.reference for one in (self.system, *self.packages, *wheels))
        digests = (self.identifier.removeprefix("sha256:"),)
        return Component(self.name, "container", name, tag, (), digests, needs)


def inspect_image(image: str, name: str, identifier: str) -> Image:
    """List an image's packages and copyright files, in a container without a network.

    ``image`` is its local name, and ``name`` its name in the bundle.
    """
    inside = Confined(image, user=65534)
    system = _system(*inside.run("sh", "-c", '. /etc/os-release; echo "$ID $VERSION_ID"').split())
    texts = licences.image_licence_texts(inside.command("sh", "-c"))
    # Patroni's wheels are described from their own metadata, which includes their licences.
    found = [package for package in packages.installed(image) if package.kind == "deb"]
    return Image(name, identifier, system, tuple(_package(p, system, texts) for p in found), texts)


def _system(name: str, version: str) -> Component:
    """Return the distribution component, which scanners use to select security advisories."""
    return Component(f"{name}-{version}", "operating-system", name, version)


def _package(package: Package, system: Component, texts: Mapping[str, bytes]) -> Component:
    name, version = package.name, package.version
    source = (package.source, package.source_version)
    where = f"arch={package.architecture}&distro={system.reference}"
    properties = {}
    if source != (name, version):
        where += f"&upstream={quote('@'.join(source), safe='')}"
        # Trivy does not read the source package from the URL (see its pkg/sbom/io/decode.go).
        properties = dict(zip(_TRIVY_SOURCE_PROPERTIES, source, strict=True))
    reference = f"pkg:deb/{system.name}/{quote(name, safe='')}@{quote(version, safe='')}?{where}"
    declared = licences.debian_licence_names(texts.get(name, b"").decode("utf-8", "replace"))
    return Component(reference, "library", name, version, tuple(declared), properties=properties)
