"""Search data for leaked secrets, in every usual encoding, with ``grep``.

The patterns never appear in a command line, a file or the output: a hit gives only the name of the
variable and the location.
"""

from __future__ import annotations

import base64
import gzip
import io
import os
import re
import secrets
import shutil
import subprocess
import tarfile
import zlib
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from typing import IO, cast
from urllib.parse import quote, quote_plus

from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from citadelle.base import memory_file
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import streams
from citadelle.model.cluster import Cluster
from citadelle.model.env import private_files
from citadelle.model.parsing import passwords
from citadelle.model.settings import Settings

Haystack = tuple[str, Iterable[bytes]]
GZIP, ZSTD = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"  # RFC 1952, 2.3.1; RFC 8878, 3.1.1
# How many leading base64 characters depend on 0, 1 or 2 bytes before the secret (RFC 4648, 4).
SHARED = (0, 2, 3)
ESCAPE = re.compile(r"%[0-9A-F]{2}")
# The name of a control value that is added to every search: a search that misses it has failed.
CONTROL = "témoin"


@dataclass(frozen=True, order=True)
class Hit:
    """A secret's name and where it was found."""

    name: str
    place: str

    def __str__(self) -> str:
        return f"{self.name} trouvé dans {self.place}"


@dataclass(frozen=True)
class Result:
    """The hits of a search, with the number of locations and of bytes searched."""

    hits: tuple[Hit, ...]
    places: int
    size: int


def base64_forms(secret: bytes) -> Iterator[bytes]:
    """Yield a secret's base64 encodings, alone or inside a longer text, in both alphabets."""
    for before, shared in enumerate(SHARED):
        whole = (before + len(secret)) * 8 // 6
        text = base64.b64encode(b"\0" * before + secret)[shared:whole]
        yield text
        yield text.translate(bytes.maketrans(b"+/", b"-_"))


def forms(secret: bytes) -> frozenset[bytes]:
    """Return the ways in which a secret may be written: raw, escaped, base64, URL-encoded."""
    encoded = {quote(secret, safe=""), quote_plus(secret, safe="")}
    encoded |= {ESCAPE.sub(lambda found: found[0].lower(), text) for text in encoded}
    with suppress(UnicodeDecodeError):  # a canary may be any bytes
        encoded |= {*passwords.escaped_forms(secret.decode())}
    return frozenset({secret, *base64_forms(secret), *(text.encode() for text in encoded)})


def of_cluster(cluster: Cluster) -> dict[bytes, str]:
    """Return the patterns of all the cluster's secrets: those of ``.env``, and private keys."""
    return {**of_settings(cluster.settings), **of_keys(cluster.home)}


def of_settings(settings: Settings) -> dict[bytes, str]:
    """Return every form of every secret of ``.env``, with its variable."""
    found = {name: secret.reveal() for name, secret in settings.secrets().items()}
    if "@" in settings.debian_mirror:
        # A mirror's password may be too short to be searched alone.
        found["DEBIAN_MIRROR"] = settings.debian_mirror.rstrip("/")
    return {form: name for name, secret in found.items() for form in forms(secret.encode())}


def of_keys(home: Home) -> dict[bytes, str]:
    """Return the patterns of each private key on the operator's disk, CA keys included."""
    return {
        form: f"clé {path.parent.name}/{path.stem}"
        for path in sorted(home.pki.glob("*/*.key"))
        for form in key_forms(private_files.read(home, path))
    }


def key_forms(pem: bytes) -> frozenset[bytes]:
    """Return a key's patterns: the PEM line that is entirely secret, and the private number.

    The first line of PKCS #8 is the same for all P-256 keys but for its last 12 bytes (RFC 5958).
    """
    key = cast(EllipticCurvePrivateKey, load_pem_private_key(pem, None))
    number = key.private_numbers().private_value.to_bytes((key.key_size + 7) // 8, "big")
    return frozenset({pem.splitlines()[2], number.hex().encode(), *base64_forms(number)})


def search(haystacks: Iterable[Haystack], patterns: Mapping[bytes, str]) -> Result:
    """Search every location for every pattern, and for a control value that must be found.

    Raises:
        CitadelleError: when grep fails or misses the control value, or a location is unreadable.
    """
    witness = secrets.token_hex(32).encode()
    names = {**patterns, witness: CONTROL}
    places = chain([(CONTROL, [witness])], haystacks)
    records, starts, end = _grep(names, places)
    offsets = [offset for offset, _ in starts]
    hits = set()
    for record in filter(None, records.split(b"\0")):
        offset, _, text = record.partition(b":")
        hits.add(Hit(names[text], starts[bisect_right(offsets, int(offset)) - 1][1]))
    if Hit(CONTROL, CONTROL) not in hits:
        raise CitadelleError("La recherche de secrets n'a pas trouvé son propre témoin.")
    found = tuple(sorted(hit for hit in hits if hit.name != CONTROL))
    # The size excludes the control value and the zero byte after each location.
    return Result(found, len(starts) - 1, end - len(starts) - len(witness))


def _grep(
    patterns: Iterable[bytes], haystacks: Iterable[Haystack]
) -> tuple[bytes, list[tuple[int, str]], int]:
    """Return grep's ``offset:match`` records, the offset of each location, and the total size."""
    grep = shutil.which("grep")
    if grep is None:
        raise CitadelleError("grep introuvable : installez le paquet « grep ».")
    memory = memory_file.create("aiguilles")
    # -z: binary files have long lines, but no long stretch without a zero byte.
    argv = [grep, "-z", "-a", "-o", "-b", "-F", "-f", f"/dev/fd/{memory}"]
    try:
        os.write(memory, b"\n".join(patterns))
        with subprocess.Popen(
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=(memory,),
            env={"LC_ALL": "C"},
        ) as process:
            records, starts, end = _communicate(process, haystacks)
    finally:
        os.close(memory)
    if process.returncode > 1:
        raise CitadelleError(f"grep a échoué (code {process.returncode}).")
    return records, starts, end


def _communicate(
    process: subprocess.Popen[bytes], haystacks: Iterable[Haystack]
) -> tuple[bytes, list[tuple[int, str]], int]:
    """Write to grep and read from it at the same time, because either pipe may fill."""
    stdin = cast("IO[bytes]", process.stdin)
    stdout = cast("IO[bytes]", process.stdout)
    with ThreadPoolExecutor(1) as reader:
        records = reader.submit(stdout.read)
        try:
            starts, end = _feed(stdin, haystacks)
        except BrokenPipeError:
            raise CitadelleError("grep s'est arrêté avant la fin de la recherche.") from None
        finally:
            # Unless its input is closed, grep waits forever, and so does the reading thread.
            with suppress(BrokenPipeError):
                stdin.close()
        return records.result(), starts, end


def _feed(pipe: IO[bytes], haystacks: Iterable[Haystack]) -> tuple[list[tuple[int, str]], int]:
    """Write everything, with a zero byte after each location so that no match spans two."""
    position = 0
    starts = []
    for place, content in haystacks:
        starts.append((position, place))
        for block in chain(content, [b"\0"]):
            pipe.write(block)
            position += len(block)
    return starts, position


def decompress(file: IO[bytes]) -> Iterator[bytes]:
    """Yield a file's bytes, decompressed if it is gzip.

    Raises:
        CitadelleError: for zstd, which Python's library only reads from 3.14 on, and for broken
            gzip: what cannot be read is not declared clean.
    """
    head = cast(io.BufferedReader, file).peek(len(ZSTD))
    if head.startswith(ZSTD):
        raise CitadelleError("Contenu compressé par zstd : il n'a pas pu être examiné.")
    if not head.startswith(GZIP):
        yield from streams.blocks(file)
        return
    try:
        yield from streams.blocks(cast("IO[bytes]", gzip.GzipFile(fileobj=file)))
    except (EOFError, gzip.BadGzipFile, zlib.error):
        raise CitadelleError("Contenu gzip abîmé : il n'a pas pu être examiné.") from None


def archive(stream: IO[bytes]) -> Iterator[Haystack]:
    """Yield each file of a tar stream: an image's layers, in the old and the OCI layout."""
    with tarfile.open(fileobj=stream, mode="r|") as content:
        for member in content:
            file = content.extractfile(member) if member.isfile() else None
            if file is not None:
                yield f"image, {member.name}", decompress(file)
