"""Run docker/backup/mask/rows.py in a disposable copy, with the site's pseudonymisation key."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable
from typing import IO

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count, size
from citadelle.base.progress import console, plain
from citadelle.base.workspace import Home
from citadelle.clients import engine, streams
from citadelle.databases.dump.dump_text import codec_of
from citadelle.databases.dump.source import Source
from citadelle.databases.masking import work
from citadelle.databases.masking.plan import Plan
from citadelle.model.env import private_files

# Among the secret settings, the key is encrypted, shared and put in the vault as they are.
KEY_FILE, KEY_LENGTH = "pseudonymisation", 32
# psycopg is in Patroni's environment, and cryptography is Debian's.
PROGRAM = (
    "env",
    "PYTHONPATH=/usr/lib/python3/dist-packages",
    "/opt/patroni/bin/python3",
    "-Psm",
    "backup.mask.rows",
)
SAMPLE_ROWS = 5000
COMPARED = (
    f"La comparaison aux vraies valeurs porte sur environ {count(SAMPLE_ROWS)} lignes par table, "
    "tirées au hasard, ou sur toute une table plus petite."
)


def site_key(home: Home) -> str:
    """Return the key of the pseudonyms, which is drawn at its first use, under the lock."""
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


def run(
    copy: Source, plan: Plan, key: str, folder: str, report: Callable[[str], None], *, zone: str
) -> list[str]:
    """Rewrite and check the rows of a copy, and return the warnings.

    ``folder`` is on the copy's disk, and takes the temporary files. ``zone`` is the site's.
    """
    encoding = copy.ask("SHOW server_encoding;")
    fields = {
        "login": {"host": copy.host, "port": copy.port, "user": copy.user, "dbname": copy.database},
        **work.describe(plan, encoding),
        "key": key,
        "codec": codec_of(encoding),
        "folder": folder,
        "time_zone": zone,
        "sample_rows": SAMPLE_ROWS,
    }

    def feed(pipe: IO[bytes]) -> None:
        pipe.write(json.dumps(fields).encode())

    result = {"problems": ["Le conteneur de la copie ne répond plus."], "warnings": []}
    argv = engine.stream_command(copy.container, *PROGRAM)
    with streams.pipe_through("La pseudonymisation", argv, feed) as lines:
        for row in map(json.loads, lines):
            if "problems" in row:
                result = row
            else:
                report(plain(row["step"]) + (f", {size(row['done'])}" if row["done"] else ""))
    if result["problems"]:
        found = "\n".join([*result["problems"], *result["warnings"], COMPARED])
        raise CitadelleError(
            f"{plan.mask.path} n'a pas pu être appliqué :\n{found}\nAucun fichier n'est écrit : "
            "corrigez la cause, puis relancez la même commande."
        )
    return result["warnings"]
