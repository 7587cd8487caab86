"""Read and write the folder of an export, whose manifest is signed with BACKUP_KEY."""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, NamedTuple

from citadelle.base.errors import CitadelleError
from citadelle.model.parsing.variables import Secret

MANIFEST, SIGNATURE = "manifeste.jsonl", "manifeste.hmac"
REPOSITORY, IMAGES, PARTIAL = "depot/", "images.tar", ".partiel"
# File names are validated because they come from the repository's host, which may be compromised.
NAME = re.compile(
    rf"{re.escape(IMAGES)}|{REPOSITORY}(archive|backup)/main(/(?!\.\.?(/|$))[^/\0]+)+"
)
CHUNK_BYTES = 2**20


class File(NamedTuple):
    """One line of the manifest. It records the mtime, which a removable disk may not keep."""

    name: str
    size: int
    date: float
    sha256: str


@dataclass
class ExportSet:
    """A complete or partial export: a folder of files, and a manifest signed with BACKUP_KEY."""

    folder: Path
    files: dict[str, File] = field(default_factory=dict)

    @classmethod
    def resumed(cls, folder: Path) -> ExportSet:
        """Open an export for writing, keeping the files that were already written in full."""
        folder.mkdir(mode=0o700, exist_ok=True)
        (folder / MANIFEST).touch()
        found = cls(folder)
        for line in (folder / MANIFEST).read_bytes().splitlines():
            with suppress(ValueError, TypeError, OSError):  # a line cut short
                file = File(*json.loads(line))
                if found.path(file.name).stat().st_size == file.size:
                    found.files[file.name] = file
        return found

    @classmethod
    def opened(cls, parent: Path, key: Secret) -> ExportSet:
        """Open the export at a path, or the only one under it, and verify its signature."""
        found = [*parent.glob(SIGNATURE)] or sorted(parent.glob(f"*/{SIGNATURE}"))
        if len(found) != 1:
            listed = ", ".join(str(path.parent) for path in found)
            raise CitadelleError(
                f"Plusieurs exports, nommez-en un : {listed}."
                if found
                else f"{parent} : aucun export terminé (« invoke backup.export --to DOSSIER »)."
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
        """Return the path of a file. Raise CitadelleError if the name leads outside the export."""
        path = self.folder.resolve() / name
        if not NAME.fullmatch(name) or path.resolve() != path:
            raise CitadelleError(f"Nom de fichier refusé dans un export : {name}")
        return path

    def add(self, name: str, date: float, content: IO[bytes], count: Callable[[int], None]) -> None:
        """Write a file, then append its line to the manifest."""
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
        """Yield a file's chunks, bypassing the cache. If it is corrupt, raise before the last."""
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
        """Verify every file, then sign the manifest. A corrupt file is deleted, to be rewritten."""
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
