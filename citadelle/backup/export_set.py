"""The folder that `invoke backup.export` writes: files, and a manifest signed with BACKUP_KEY."""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import json
import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, NamedTuple

from citadelle.base.errors import CitadelleError
from citadelle.model.parsing.variables import Secret

MANIFEST, SIGNATURE = "manifeste.jsonl", "manifeste.hmac"
REPOSITORY, IMAGES, PARTIAL = "depot/", "images.tar", ".partiel"
# The names come from the repository's machine, which may be another's by now.
NAME = re.compile(
    rf"{re.escape(IMAGES)}|{REPOSITORY}(archive|backup)/main(/(?!\.\.?(/|$))[^/\0]+)+"
)
CHUNK_BYTES = 2**20


class File(NamedTuple):
    """One line of the manifest; a removable disk may not keep the date by itself."""

    name: str
    size: int
    date: float
    sha256: str


@dataclass
class ExportSet:
    """One export, whole or not."""

    folder: Path
    files: dict[str, File] = field(default_factory=dict)

    @classmethod
    def resumed(cls, folder: Path) -> ExportSet:
        """Return an export being written, with the files that it has whole."""
        folder.mkdir(mode=0o700, exist_ok=True)
        (folder / MANIFEST).touch()
        found = cls(folder)
        for line in (folder / MANIFEST).read_bytes().splitlines():
            with contextlib.suppress(ValueError, TypeError, OSError):  # a line cut short
                file = File(*json.loads(line))
                if found.path(file.name).stat().st_size == file.size:
                    found.files[file.name] = file
        return found

    @classmethod
    def opened(cls, place: Path, key: Secret) -> ExportSet:
        """Return the export at a place, or the only one in it; CitadelleError unless it is ours."""
        found = [*place.glob(SIGNATURE)] or sorted(place.glob(f"*/{SIGNATURE}"))
        if len(found) != 1:
            listed = ", ".join(str(path.parent) for path in found)
            raise CitadelleError(
                f"Plusieurs exports, nommez-en un : {listed}."
                if found
                else f"{place} : aucun export terminé (« invoke backup.export --to DOSSIER »)."
            )
        text = (found[0].parent / MANIFEST).read_bytes()
        if not hmac.compare_digest(_signature(text, key), found[0].read_bytes().strip()):
            raise CitadelleError(
                f"{found[0].parent} : manifeste modifié, ou export d'un cluster qui a une autre "
                "BACKUP_KEY (« invoke vault.import »). Rien n'a été touché."
            )
        rows = (File(*json.loads(line)) for line in text.splitlines())
        return cls(found[0].parent, {file.name: file for file in rows})

    def path(self, name: str) -> Path:
        """Return where a file is; CitadelleError for a name that leads elsewhere."""
        path = self.folder.resolve() / name
        if not NAME.fullmatch(name) or path.resolve() != path:
            raise CitadelleError(f"Nom de fichier refusé dans un export : {name}")
        return path

    def add(self, name: str, date: float, content: IO[bytes], count: Callable[[int], None]) -> None:
        """Write a file, then its line."""
        path, digest = self.path(name), hashlib.sha256()
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("wb") as file:
            while chunk := content.read(CHUNK_BYTES):
                digest.update(chunk)
                count(file.write(chunk))
        self.files[name] = File(name, path.stat().st_size, date, digest.hexdigest())
        with (self.folder / MANIFEST).open("a") as manifest:
            manifest.write(json.dumps(self.files[name]) + "\n")

    def read(self, name: str) -> Iterator[bytes]:
        """Yield a file from the disk itself; CitadelleError before its end if it has changed."""
        digest, left, last = hashlib.sha256(), self.files[name].size, b""
        with self.path(name).open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            while chunk := file.read(min(CHUNK_BYTES, left)):
                if last:
                    yield last
                digest.update(last := chunk)
                left -= len(chunk)
        if digest.hexdigest() != self.files[name].sha256:
            raise CitadelleError(f"{self.path(name)} est abîmé : disque défaillant ?")
        yield last

    def seal(self, key: Secret, count: Callable[[int], None]) -> None:
        """Read every file back, then sign the manifest; a damaged one is left to write again."""
        os.sync()
        for name in self.files:
            try:
                for chunk in self.read(name):
                    count(len(chunk))
            except CitadelleError:
                self.path(name).unlink()
                raise
        text = "".join(json.dumps(file) + "\n" for file in self.files.values()).encode()
        (self.folder / MANIFEST).write_bytes(text)
        (self.folder / SIGNATURE).write_bytes(_signature(text, key) + b"\n")


def _signature(text: bytes, key: Secret) -> bytes:
    return hmac.new(key.reveal().encode(), text, "sha256").hexdigest().encode()
