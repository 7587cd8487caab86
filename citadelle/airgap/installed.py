"""The repository, put together again from the installed package: there is no git to ask."""

from __future__ import annotations

import csv
import hashlib
import io
import tarfile
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

from citadelle.base import commit, files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import PACKAGE, ROOT

REINSTALL = "réinstallez le paquet (pip install --force-reinstall), puis relancez"


def archive() -> bytes:
    """Return a tar file in a checkout's layout; the same wheel gives the same bytes.

    Raises:
        CitadelleError: a file is not the one that was installed.
    """
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as tar:
        for name, data, mode in sorted(_files()):
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(data), mode
            tar.addfile(member, io.BytesIO(data))
    return content.getvalue()


def _files() -> Iterator[tuple[str, bytes, int]]:
    for path, algorithm, recorded in _recorded():
        data = path.read_bytes() if path.is_file() else None
        if data is None or _digest(algorithm, data) != recorded:
            raise CitadelleError(f"{path} a changé depuis l'installation : {REINSTALL}.")
        top = ROOT if path.is_relative_to(ROOT) else PACKAGE.parent
        if path.name != commit.STAMP:  # no file of the repository: the manifest says it
            yield path.relative_to(top).as_posix(), data, files.mode(path)


def _recorded() -> Iterator[tuple[Path, str, str]]:
    """Yield the package's files as the installer's RECORD has them, bytecode excepted.

    Not by ``Distribution.files``, which from Python 3.12 on hides those that are gone.
    """
    found = metadata.distributions(name=PACKAGE.name, path=[str(PACKAGE.parent)])
    record = next((one.read_text("RECORD") for one in found), None)
    if not record:
        raise CitadelleError(f"{PACKAGE} : pas de liste des fichiers installés ; {REINSTALL}.")
    for name, digest, _ in csv.reader(record.splitlines()):
        if name.startswith(f"{PACKAGE.name}/") and not name.endswith(".pyc"):
            algorithm, _, value = digest.partition("=")
            yield PACKAGE.parent / name, algorithm, value


def _digest(algorithm: str, data: bytes) -> str:
    return urlsafe_b64encode(hashlib.new(algorithm, data).digest()).decode().rstrip("=")
