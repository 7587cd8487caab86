"""Check and decrypt a dump that age has encrypted. The private key never leaves this process."""

from __future__ import annotations

import hashlib
import io
import json
import os
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import IO, Any

import pyrage

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.clients import streams
from citadelle.model.env.identity import AGE_ARMOR, Identity
from citadelle.shared.dumps import AGE_HEADER, MANIFEST_FORMAT, MANIFEST_SUFFIX

COPY_AGAIN = "Rien n'est chargé : recopiez-le depuis sa source."
# These are age's words for a file that ends in its header, in its nonce or between two chunks.
ENDS_EARLY = ("Incomplete header", "failed to fill whole buffer", "truncated")


def is_encrypted(path: Path) -> bool:
    """Tell whether a file is age's; by its name too, since its header may be what is damaged."""
    if path.is_dir():
        return False
    return path.suffix == ".age" or _start(path).startswith((AGE_HEADER, AGE_ARMOR))


def _start(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(len(AGE_ARMOR))


@dataclass(frozen=True)
class Manifest:
    """What the file in clear beside an encrypted dump says about it."""

    database: str
    instant: datetime
    size: int
    sha256: str
    masked: bool

    @classmethod
    def beside(cls, dump: Path) -> Manifest | None:
        """Return a dump's manifest, if it has one; raise CitadelleError if it is unreadable."""
        if not (path := dump.with_name(dump.name + MANIFEST_SUFFIX)).exists():
            return None
        try:
            found = json.loads(path.read_bytes())
            if found["format"] > MANIFEST_FORMAT:
                raise CitadelleError(
                    f"Le manifeste {path} vient d'une version plus récente de Citadelle : mettez "
                    "celle-ci à niveau, ou déplacez-le pour charger sans lui."
                )
            origin = str(found["database"]), datetime.fromisoformat(found["instant"])
            return cls(*origin, int(found["size"]), found["sha256"], found["masked"] is True)
        except (ValueError, KeyError, TypeError):
            raise CitadelleError(
                f"Le manifeste {path} est illisible : recopiez-le, ou déplacez-le pour charger "
                "sans lui."
            ) from None

    def check(self, path: Path, file: io.BufferedReader[Any]) -> None:
        """Raise CitadelleError unless the dump has this size and this checksum."""
        if (size := path.stat().st_size) != self.size:
            fault = "tronqué" if size < self.size else "altéré"
            evidence = f"il a {count(size)} octets au lieu de {count(self.size)}"
        elif hashlib.file_digest(file, "sha256").hexdigest() != self.sha256:
            fault, evidence = "altéré", "sa somme SHA-256 n'est pas la même"
        else:
            return
        raise CitadelleError(
            f"{path} est {fault}, d'après son manifeste : {evidence}. Rien n'est chargé : "
            f"recopiez ensemble ce fichier et {path.name}{MANIFEST_SUFFIX}."
        )


def decrypt(path: Path, file: IO[bytes], identity: Identity, output: IO[bytes]) -> None:
    """Write a file's clear text; age authenticates each chunk before it is written.

    Raises:
        CitadelleError: for a wrong key, or a file that is truncated or altered.
    """
    try:
        pyrage.decrypt_io(file, output, [*identity.keys.values()])
    except (pyrage.DecryptError, OSError) as error:
        if getattr(error, "errno", None):  # the system has failed, not age
            raise
        raise CitadelleError(f"{path} {_cause(path, file, identity, error)}") from None


def _cause(path: Path, file: IO[bytes], identity: Identity, error: Exception) -> str:
    if _start(path).startswith(AGE_HEADER + b"\n-> scrypt "):
        return (
            "est chiffré par une phrase de passe. Chiffrez-le pour votre clé : "
            "« age --decrypt FICHIER | age --recipient CLÉ --output AUTRE »."
        )
    if "No matching keys" in str(error):
        keys = ", ".join(one.fingerprint for one in identity.keys)
        return (
            f"n'est pas chiffré pour la clé de {identity.source} ({keys}). Rien n'est chargé : "
            "donnez par --identity la clé privée de l'un de ses destinataires."
        )
    if any(words in str(error) for words in ENDS_EARLY):
        return f"est tronqué : sa fin manque. {COPY_AGAIN}"
    if isinstance(error, pyrage.DecryptError):
        return f"est altéré, ou n'est pas un fichier d'age : son en-tête est faux. {COPY_AGAIN}"
    if file.read(1):
        return f"est altéré : l'un de ses blocs ne se déchiffre pas. {COPY_AGAIN}"
    return f"est tronqué, ou altéré vers sa fin, qui ne se déchiffre pas. {COPY_AGAIN}"


class _ClearText(io.RawIOBase):
    """The pipe that a decryption writes to; its failure is raised in place of the end of file."""

    def __init__(self, pipe: io.BufferedReader[Any], decryption: Future[None]) -> None:
        self.pipe, self.decryption = pipe, decryption

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:  # noqa: ANN401  # any buffer
        if not (size := self.pipe.readinto(buffer)):
            self.decryption.result()
        return size


@contextmanager
def decrypted(path: Path, file: IO[bytes], identity: Identity) -> Iterator[io.BufferedReader[Any]]:
    """Yield a file's clear text as a stream, which need not be read to its end."""
    reading, writing = os.pipe()

    def feed() -> None:
        with os.fdopen(writing, "wb", streams.BLOCK) as output:
            decrypt(path, file, identity, output)

    # The pipe is closed first, which ends a decryption that is still writing.
    with ThreadPoolExecutor(1) as pool, os.fdopen(reading, "rb") as pipe:
        yield io.BufferedReader(_ClearText(pipe, pool.submit(feed)), streams.BLOCK)
