"""Extract licence texts and licence names from wheels and container images."""

from __future__ import annotations

import re
import tarfile
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from email.message import Message
from email.parser import Parser
from pathlib import Path, PurePosixPath

from citadelle.airgap import lock
from citadelle.base.errors import CitadelleError
from citadelle.clients import streams

# Licence files are in dist-info/licenses/ (PEP 639), or directly in dist-info in older wheels.
_LICENCE_FILE = re.compile(
    r"\.dist-info/(licen[cs]es/.+|(?:LICEN[CS]E|COPYING|NOTICE|AUTHORS)[^/]*)$", re.I
)
# Debian's machine-readable copyright format (DEP-5) has one short licence name per paragraph.
_LICENCE_NAME = re.compile(r"^License:[ \t]+(\S.*)$", re.MULTILINE)
_DOCS = "/usr/share/doc"


def wheel_licence_texts(wheel: Path) -> dict[str, bytes]:
    """Return the licence texts of a wheel, keyed by ``<project>/<file>``."""
    project = lock.name_and_version(wheel)[0]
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
