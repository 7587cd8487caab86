"""Scan every file of a bundle for secrets before the bundle is published."""

from __future__ import annotations

import re
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatch
from pathlib import Path
from typing import IO

from citadelle.airgap.minisign import Signer
from citadelle.base.errors import CitadelleError
from citadelle.deploy import secret_scan
from citadelle.deploy.secret_scan import Haystack
from citadelle.model.cluster import Cluster

# Compressed third-party packages are not scanned: each matches its publisher's digest.
THIRD_PARTY_SUFFIXES = (".whl", ".deb", ".rpm")
# A PEM header followed by key data. Programs that write PEM files contain the header alone.
_PEM_KEY = re.compile(rb"-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----[\r\n]+[A-Za-z0-9+/=]{32}")
_OVERLAP = 128  # bytes kept between two chunks; longer than a match of _PEM_KEY
# These Debian files embed well-known private keys, which GnuTLS uses for its FIPS 140 self-test.
# They are still searched for the cluster's own keys.
_WELL_KNOWN_KEYS = ("images/images.tar:layers/*.tar:usr/lib/*/libgnutls.so.*",)


def secret_patterns(cluster: Cluster, signer: Signer) -> dict[bytes, str]:
    """Return every encoding of the ``.env`` secrets, the private keys and the signing key."""
    secret = signer.secret
    # The raw bytes are left out: grep would end the pattern at any newline among them.
    signing = {*secret_scan.base64_forms(secret), secret.hex().encode()}
    return {
        **secret_scan.of_settings(cluster.settings),
        **secret_scan.of_keys(cluster.home),
        **dict.fromkeys(signing, "clé de signature"),
    }


def require_none(folder: Path, patterns: Mapping[bytes, str]) -> secret_scan.Result:
    """Scan every file, including the members of tar files, and return how much was read.

    Raises:
        CitadelleError: a secret was found. The message gives its name and location, not its value.
    """
    blocks: list[str] = []
    found = secret_scan.search(_flag_private_keys(_all_files(folder), blocks), patterns)
    faults = [*map(str, found.hits), *(f"clé privée trouvée dans {place}" for place in blocks)]
    if faults:
        raise CitadelleError(
            f"Rien n'est livré : {' ; '.join(faults[:3])} ({len(faults)} en tout). Retirez-les de "
            "ce qui est exporté (dépôt, docker/, dist/rpms), puis relancez."
        )
    return found


def _all_files(folder: Path) -> Iterator[Haystack]:
    for path in sorted(folder.rglob("*")):
        if path.is_file() and path.suffix not in THIRD_PARTY_SUFFIXES:
            with path.open("rb") as file:
                yield from _expand(path.relative_to(folder).as_posix(), file)


def _expand(name: str, file: IO[bytes]) -> Iterator[Haystack]:
    """Yield a file, or each member of a tar file recursively, including image layers."""
    if not name.endswith(".tar"):
        yield name, secret_scan.decompress(file)
        return
    with tarfile.open(fileobj=file, mode="r|*") as archive:
        for member in archive:
            content = archive.extractfile(member) if member.isfile() else None
            if content is not None:
                yield from _expand(f"{name}:{member.name}", content)


def _flag_private_keys(places: Iterable[Haystack], found: list[str]) -> Iterator[Haystack]:
    for place, content in places:
        known = any(fnmatch(place, pattern) for pattern in _WELL_KNOWN_KEYS)
        yield place, content if known else _scan_for_key(place, content, found)


def _scan_for_key(place: str, content: Iterable[bytes], found: list[str]) -> Iterator[bytes]:
    """Yield the chunks unchanged; record the file once if a private key is in or across them."""
    before = b""
    for block in content:
        if place not in found and _has_key(before + block):
            found.append(place)
        before = (before + block)[-_OVERLAP:]
        yield block


def _has_key(window: bytes) -> bool:
    # The substring search is a hundred times faster than the regular expression.
    return b"PRIVATE KEY-----" in window and _PEM_KEY.search(window) is not None
