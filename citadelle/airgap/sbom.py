"""Describe a bundle's images and wheels in CycloneDX 1.6 (ECMA-424), and collect their licences.

The serial number is derived from the content and the date is that of the commit, so the same
inputs give the same file.
"""

from __future__ import annotations

import json
import re
import tarfile
import uuid
import zipfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from email.message import Message
from email.parser import Parser
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import quote

from citadelle.airgap import lockfile
from citadelle.base.errors import CitadelleError
from citadelle.base.files import digest
from citadelle.clients import streams
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy.images import packages
from citadelle.deploy.images.package_source import PGDG_URL
from citadelle.deploy.images.packages import Package

VERSION = "1.6"
_TRIVY_SOURCE_PROPERTIES = ("aquasecurity:trivy:SrcName", "aquasecurity:trivy:SrcVersion")

# Licence files are in dist-info/licenses/ (PEP 639), or directly in dist-info in older wheels.
_LICENCE_FILE = re.compile(
    r"\.dist-info/(licen[cs]es/.+|(?:LICEN[CS]E|COPYING|NOTICE|AUTHORS)[^/]*)$", re.I
)
# Debian's machine-readable copyright format (DEP-5) has one short licence name per paragraph.
_LICENCE_NAME = re.compile(r"^License:[ \t]+(\S.*)$", re.MULTILINE)
_DOCS = "/usr/share/doc"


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
        by_version.setdefault(lockfile.name_and_version(path), []).append(path)
    return [_wheel(*identity, wheels) for identity, wheels in sorted(by_version.items())]


def _wheel(name: str, version: str, wheels: Sequence[Path]) -> Component:
    declared = wheel_licence_names(wheel_metadata(wheels[0]))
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
    texts = image_licence_texts(inside.stream_command("sh", "-c"))
    # Patroni's wheels are described from their own metadata, which includes their licences.
    found = [package for package in packages.installed(image) if package.from_apt]
    return Image(name, identifier, system, tuple(_package(p, system, texts) for p in found), texts)


def _system(name: str, version: str) -> Component:
    """Return the distribution component, which scanners use to select security advisories."""
    return Component(f"{name}-{version}", "operating-system", name, version)


def _package(package: Package, system: Component, texts: Mapping[str, bytes]) -> Component:
    name, version = package.name, package.version
    source = (package.source, package.source_version)
    where = f"arch={package.architecture}&distro={system.reference}"
    if package.from_pgdg:
        where += f"&repository_url={quote(PGDG_URL, safe='')}"
    properties = {}
    if source != (name, version):
        where += f"&upstream={quote('@'.join(source), safe='')}"
        # Trivy does not read the source package from the URL (see its pkg/sbom/io/decode.go).
        properties = dict(zip(_TRIVY_SOURCE_PROPERTIES, source, strict=True))
    reference = f"pkg:deb/{system.name}/{quote(name, safe='')}@{quote(version, safe='')}?{where}"
    declared = debian_licence_names(texts.get(name, b"").decode("utf-8", "replace"))
    return Component(reference, "library", name, version, tuple(declared), properties=properties)


def wheel_licence_texts(wheel: Path) -> dict[str, bytes]:
    """Return the licence texts of a wheel, keyed by ``<project>/<file>``."""
    project = lockfile.name_and_version(wheel)[0]
    with zipfile.ZipFile(wheel) as archive:
        found = ((name, _LICENCE_FILE.search(name)) for name in archive.namelist())
        return {
            f"{project}/{_safe_path(match.group(1))}": archive.read(name)
            for name, match in found
            if match is not None and not name.endswith("/")
        }


def wheel_metadata(wheel: Path) -> Message:
    """Return the headers of a wheel's METADATA file."""
    with zipfile.ZipFile(wheel) as archive:
        name = next(n for n in archive.namelist() if n.endswith(".dist-info/METADATA"))
        return Parser().parsestr(archive.read(name).decode("utf-8", "replace"), headersonly=True)


def wheel_licence_names(headers: Message) -> list[str]:
    """Return a wheel's licences from its SPDX expression, classifiers or License field."""
    if expression := headers.get("License-Expression"):
        return [expression]
    classifiers = [str(one) for one in headers.get_all("Classifier", [])]
    found = [one.rpartition(" :: ")[2] for one in classifiers if one.startswith("License ::")]
    return found or str(headers.get("License", "")).strip().splitlines()[:1]


def debian_licence_names(text: str) -> list[str]:
    """Return the distinct short licence names of a Debian copyright file, in order."""
    return list(dict.fromkeys(one.strip() for one in _LICENCE_NAME.findall(text)))


def image_licence_texts(argv: Iterable[str]) -> dict[str, bytes]:
    """Return the copyright file of each Debian package in an image.

    ``argv`` runs a shell script in the image. Links are followed, because packages built from one
    source may share a file.
    """
    script = f"cd {_DOCS} && tar --create --dereference --hard-dereference --file=- */copyright"
    with streams.command([*argv, script]) as stream, tarfile.open(fileobj=stream, mode="r|") as tar:
        return {name: content for member in tar for name, content in _copyright(tar, member)}


def _copyright(tar: tarfile.TarFile, member: tarfile.TarInfo) -> Iterator[tuple[str, bytes]]:
    content = tar.extractfile(member)
    if content is not None:
        yield PurePosixPath(member.name).parent.name, content.read()


def write_licences(folder: Path, texts: Mapping[str, bytes]) -> None:
    """Write licence texts under a folder, each at its relative path."""
    for relative, text in sorted(texts.items()):
        target = folder / relative
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(text)


def _safe_path(relative: str) -> str:
    parts = PurePosixPath(relative).parts
    if ".." in parts or PurePosixPath(relative).is_absolute():
        raise CitadelleError(f"Roue au contenu suspect : {relative}.")
    return "/".join(parts)
