"""Une application ordinaire face au cluster : deux hôtes, verify-full, son seul mot de passe.

    .venv/bin/python docs/exemples/application.py

Elle ne connaît que l'autorité ``build/pki/server/ca.crt`` et les variables APP_* et *_PORTS de
``.env``. Elle crée une table par PgBouncer, charge par COPY (port 5000) les noms de tous les
caractères Unicode, les relit par le port 5001 et par PgBouncer avec des requêtes préparées, et
affiche l'adresse sous laquelle le cluster la voit. Sa table porte un nom tiré au hasard, et
elle la supprime à la fin.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
import unicodedata
import uuid
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import psycopg
from dotenv import dotenv_values
from psycopg import sql

# A committed row reaches the other datacentre's replica in milliseconds at rest.
REPLICATION_SECONDS = 30
SAMPLE = (0x41, 0xE9, 0x20AC, 0x1F600)
TABLE_NAME = f"unicode_{uuid.uuid4().hex}"
TABLE = sql.Identifier(TABLE_NAME)
# These are the time-outs that `invoke db.show` gives by default. The last one would also end a COPY
# that waits for a lock, but nobody else uses this table.
TIMEOUTS = (
    "connect_timeout=3&keepalives_idle=3&keepalives_interval=1&keepalives_count=11"
    "&tcp_user_timeout=14000"
)


def uri(env: dict[str, str], ca: Path, service: str, attributes: str) -> str:
    """Return a libpq URI with all hosts of a service; the password is given apart."""
    ports = {
        "rw": "HAPROXY_RW_PUBLISHED_PORTS",
        "ro": "HAPROXY_RO_PUBLISHED_PORTS",
        "pooled": "PGBOUNCER_PUBLISHED_PORTS",
    }[service]
    hosts = ",".join(f"{env['BIND_ADDRESS']}:{port}" for port in env[ports].split(","))
    return (
        f"postgresql://{env['APP_USER']}@{hosts}/{env['APP_DATABASE']}"
        f"?sslmode=verify-full&sslrootcert={quote(str(ca))}"
        f"&target_session_attrs={attributes}&{TIMEOUTS}"
    )


def characters() -> Iterator[tuple[int, str, str]]:
    """Yield code point, name and category of every named Unicode character."""
    for code in range(sys.maxunicode + 1):
        name = unicodedata.name(chr(code), None)
        if name is not None:
            yield code, name, unicodedata.category(chr(code))


def create(pooled: psycopg.Connection) -> None:
    """Create the table, through PgBouncer."""
    statement = sql.SQL("CREATE TABLE {} (code int PRIMARY KEY, name text, category text)")
    with pooled.transaction():
        pooled.execute(statement.format(TABLE))


def load(rw: psycopg.Connection) -> int:
    """Load every character by COPY, through port 5000; return how many."""
    count = 0
    with rw.transaction(), rw.cursor().copy(sql.SQL("COPY {} FROM STDIN").format(TABLE)) as copy:
        for row in characters():
            copy.write_row(row)
            count += 1
    return count


def await_rows(ro: psycopg.Connection, expected: int) -> int:
    """Count on a replica, through port 5001, until all rows have arrived."""
    deadline = time.monotonic() + REPLICATION_SECONDS
    while True:
        found = _count(ro)
        if found == expected or time.monotonic() > deadline:
            return found
        time.sleep(0.1)


def _count(connection: psycopg.Connection) -> int:
    present = connection.execute("SELECT to_regclass(%s) IS NOT NULL", [TABLE_NAME]).fetchone()
    if present != (True,):
        return 0
    row = connection.execute(sql.SQL("SELECT count(*) FROM {}").format(TABLE)).fetchone()
    return int(row[0]) if row else 0


def names(pooled: psycopg.Connection) -> list[str]:
    """Read some names through PgBouncer with a prepared statement, one transaction each."""
    found = []
    for code in SAMPLE:
        query = sql.SQL("SELECT name FROM {} WHERE code = %s").format(TABLE)
        row = pooled.execute(query, [code], prepare=True).fetchone()
        found.append(str(row[0]) if row else "")
    return found


def address(connection: psycopg.Connection) -> str:
    """Return this client's address as PostgreSQL sees it."""
    row = connection.execute("SELECT host(inet_client_addr())").fetchone()
    return str(row[0]) if row else ""


def run(home: Path) -> dict[str, object]:
    """Do everything and return what was seen."""
    written = dotenv_values(home / ".env", interpolate=False)
    env = {key: value or "" for key, value in written.items()}
    ca, password = home / "build/pki/server/ca.crt", env["APP_PASSWORD"]

    def connect(service: str, attributes: str) -> psycopg.Connection:
        target = uri(env, ca, service, attributes)
        return psycopg.connect(target, password=password, autocommit=True)

    with (
        connect("pooled", "read-write") as pooled,
        connect("rw", "read-write") as rw,
        connect("ro", "prefer-standby") as ro,
    ):
        create(pooled)
        try:
            loaded = load(rw)
            return {
                "lignes_chargees": loaded,
                "lignes_relues_5001": await_rows(ro, loaded),
                "lignes_relues_pooler": _count(pooled),
                "noms_prepares": names(pooled),
                "adresse_vue_5000": address(rw),
                "adresse_vue_5001": address(ro),
            }
        finally:
            pooled.execute(sql.SQL("DROP TABLE {}").format(TABLE))


def main() -> None:
    """Print the result as JSON."""
    parser = argparse.ArgumentParser(description="Exemple d'application (voir l'en-tête).")
    root = Path(__file__).resolve().parents[2]
    parser.add_argument("--home", type=Path, default=root, help="dossier de .env et de build/")
    print(json.dumps(run(parser.parse_args().home), ensure_ascii=False, indent=2))


if __name__ == "__main__":
    main()
