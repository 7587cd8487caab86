"""Give libpq a client certificate whose key is never written in clear to a disk."""

from __future__ import annotations

import functools
import os
from pathlib import Path

from citadelle.base import memory_file
from citadelle.base.workspace import Home
from citadelle.model.env import private_files


@functools.cache
def in_memory(content: bytes) -> str:
    """Return the path of a private file that lives in memory until the tests end."""
    descriptor = memory_file.create("test")
    os.fchmod(descriptor, 0o600)
    os.write(descriptor, content)
    return f"/proc/self/fd/{descriptor}"


def for_libpq(pem: bytes) -> dict[str, str]:
    """Return the parameters that present a certificate, which is followed by its key."""
    path = in_memory(pem)
    return {"sslcert": path, "sslkey": path, "sslcertmode": "allow"}


def stored(home: Home, stem: Path) -> dict[str, str]:
    """Return the same for one of the home's certificates, named without its suffix."""
    key = private_files.read(home, Path(f"{stem}.key"))
    return for_libpq(Path(f"{stem}.crt").read_bytes() + key)
