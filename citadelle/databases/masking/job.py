"""Run docker/backup/mask_rows.py in a disposable copy, with the site's pseudonymisation key."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable
from typing import IO

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.progress import console, plain
from citadelle.base.workspace import Home
from citadelle.clients import engine, streams
from citadelle.databases.dump.dump_text import codec_of
from citadelle.databases.dump.source import Source
from citadelle.databases.masking.plan import Plan
from citadelle.model.env import private_files

# Among the secret settings, the key is encrypted, shared and put in the vault as they are.
KEY_FILE, KEY_LENGTH = "pseudonymisation", 32
PROGRAM = ("/opt/patroni/bin/python3", "-Im", "backup.mask_rows")


def site_key(home: Home) -> str:
    """Return the key of the substitutes, which is drawn at its first use, under the lock."""
    path = home.secret_settings / KEY_FILE
    name = path.relative_to(home.path)
    if not path.exists():
        private_files.write(home, path, f"{secrets.token_hex(KEY_LENGTH)}\n".encode())
        console.print(f"La clé des pseudonymes est créée dans {name} : elle reste en production.")
    key = private_files.read(home, path).decode(errors="replace").strip()
    if len(key) < KEY_LENGTH:
        raise CitadelleError(
            f"{name} a moins de {KEY_LENGTH} caractères : reprenez ce fichier de git ou du coffre, "
            "ou supprimez-le, ce qui changera tous les pseudonymes."
        )
    return key


def run(copy: Source, plan: Plan, key: str, folder: str, report: Callable[[str], None]) -> None:
    """Rewrite the rows of a copy; ``folder`` is on its disk, and takes the temporary files."""
    fields = {
        "login": {"host": copy.host, "port": copy.port, "user": copy.user, "dbname": copy.database},
        "tables": plan.work(),
        "key": key,
        "codec": codec_of(copy.ask("SHOW server_encoding;")),
        "folder": folder,
    }

    def feed(pipe: IO[bytes]) -> None:
        pipe.write(json.dumps(fields).encode())

    error = "Le conteneur de la copie ne répond plus."
    argv = engine.exec_command(copy.container, *PROGRAM, stdin=True)
    with streams.pipe_through("La pseudonymisation", argv, feed) as lines:
        for row in map(json.loads, lines):
            if "error" in row:
                error = row["error"]
            else:
                report(plain(row["step"]) + (f", {size(row['done'])}" if row["done"] else ""))
    if error:
        raise CitadelleError(
            f"{plan.mask.path} n'a pas pu être appliqué :\n{error}\nAucun fichier n'est écrit : "
            "corrigez la cause, puis relancez la même commande."
        )
