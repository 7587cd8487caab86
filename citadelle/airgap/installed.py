"""Rebuild the source tree from the installed package, where there is no git repository."""

from __future__ import annotations

import csv
import hashlib
import io
import tarfile
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

from citadelle.base import files
from citadelle.base.commit import STAMP
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import PACKAGE, ROOT

REINSTALL = "réinstallez le paquet (pip install --force-reinstall), puis relancez"


def installed_archive() -> bytes:
    """Return a reproducible tar file of the installed package, in the layout of a checkout.

    Raises:
        CitadelleError: a file has changed since it was installed.
    """
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as tar:
        for name, data, mode in sorted(_installed_files()):
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(data), mode
            tar.addfile(member, io.BytesIO(data))
    return content.getvalue()


def _installed_files() -> Iterator[tuple[str, bytes, int]]:
    for path, algorithm, recorded in _record_entries():
        data = path.read_bytes() if path.is_file() else None
        if data is None or _record_digest(algorithm, data) != recorded:
            raise CitadelleError(f"{path} a changé depuis l'installation : {REINSTALL}.")
        top = ROOT if path.is_relative_to(ROOT) else PACKAGE.parent
        if path.name != STAMP:  # not a source file; the manifest records the commit
            yield path.relative_to(top).as_posix(), data, files.mode(path)


def _record_entries() -> Iterator[tuple[Path, str, str]]:
    """Yield the path, hash algorithm and digest of each file in RECORD, except bytecode.

    ``Distribution.files`` is not used because, since Python 3.12, it omits missing files.
    """
    found = metadata.distributions(name=PACKAGE.name, path=[str(PACKAGE.parent)])
    record = next((one.read_text("RECORD") for one in found), None)
    if not record:
        raise CitadelleError(f"{PACKAGE} : pas de liste des fichiers installés ; {REINSTALL}.")
    for name, digest, _ in csv.reader(record.splitlines()):
        if name.startswith(f"{PACKAGE.name}/") and not name.endswith(".pyc"):
            algorithm, _, value = digest.partition("=")
            yield PACKAGE.parent / name, algorithm, value


def _record_digest(algorithm: str, data: bytes) -> str:
    return urlsafe_b64encode(hashlib.new(algorithm, data).digest()).decode().rstrip("=")
