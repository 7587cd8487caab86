"""Choose a temporary folder in which Unix sockets can be created."""

from __future__ import annotations

import os
import re
import tempfile
from pathlib import Path

from citadelle.base.errors import CitadelleError

# A socket's path has 107 bytes at most (unix(7)). SSH's control socket takes up to 59 of them below
# this folder, including the suffix that OpenSSH adds while it creates the socket.
MAX_FOLDER_BYTES = 48
# OpenSSH gives a meaning to ":", "%" and "$" in a socket's path, and Docker reads it as a URL.
PLAIN_PATH = re.compile(r"[A-Za-z0-9_./-]+")
FALLBACK = Path("/tmp")  # noqa: S108  # each caller creates a private folder there


def temporary_folder() -> Path:
    """Return TMPDIR if its path suits a socket, and /tmp otherwise."""
    folder = tempfile.gettempdir()
    if PLAIN_PATH.fullmatch(folder) and len(folder) <= MAX_FOLDER_BYTES:
        return Path(folder)
    if not os.access(FALLBACK, os.W_OK):
        raise CitadelleError(
            f"Le chemin {folder} ne convient pas à une socket Unix, et {FALLBACK} est fermé en "
            f"écriture. Relancez avec un TMPDIR de {MAX_FOLDER_BYTES} caractères au plus, sans "
            "espace, accent ni caractère spécial."
        )
    return FALLBACK
