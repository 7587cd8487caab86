"""Rewrite the rows of a disposable copy according to a mask, and empty its large objects.

The standard input holds the fields of `Masking` in JSON, with the key, which never reaches
PostgreSQL. Progress is printed as lines of JSON, and the last one has ``error``. No message quotes
a value. It runs under Patroni's Python, which has psycopg.

Every table is first read into a file, so that each rule sees the original rows of all tables.
"""

from __future__ import annotations

import json
import re
import select
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

import psycopg
from backup import mask_rights
from backup.sealed_dump import BLOCK_BYTES, OPTIONS
from backup.substitutes import NotAnIntegerError, Substitutes
from psycopg import Connection, RawCursor

# A table and its columns, as citadelle/databases/masking/plan.py describes them.
Table = dict[str, Any]
# This much always stays free for the other users of the disk.
RESERVE = 2**30
# Names and foreign keys repeat, so the substitutes of short values are remembered.
CACHED_VALUES, CACHED_BYTES = 2**16, 64
NULL = b"\\N"
ESCAPES = dict(zip("\\\b\f\n\r\t\v", (f"\\{one}" for one in "\\bfnrtv"), strict=True))
ESCAPED, UNESCAPED = str.maketrans(ESCAPES), {pair: one for one, pair in ESCAPES.items()}
ESCAPE = re.compile(r"\\.")
CAUSES = {
    "22001": "une valeur est trop longue",
    "22003": "un nombre est trop grand",
    "22P02": "une valeur n'a pas le type attendu",
    "23502": "une valeur obligatoire est NULL",
    "23503": "une clé étrangère ne trouve plus sa ligne",
    "23505": "une clé unique a des doublons",
    "23514": "une ligne viole un CHECK, ou n'a plus de partition",
    "23P01": "une contrainte d'exclusion est violée",
    "25006": "une règle ne peut rien écrire",
    "42501": "une règle n'a pas les droits d'un superutilisateur",
    "53100": "le disque de la copie est plein",
}
# The application's functions may rely on a search path that only its own role has.
SEARCH_PATH = """
RESET search_path;
SELECT pg_catalog.set_config('search_path', concat_ws(',',
  nullif(current_setting('search_path'), ''),
  string_agg(quote_ident(nspname), ',' ORDER BY nspname)), false)
FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'
"""
NO_PATH = "SET search_path = ''"
REWRITTEN = """
WITH rewritten AS (SELECT unnest($1::oid[]) AS oid
  UNION SELECT relid FROM unnest($1::oid[]) AS root, pg_partition_tree(root))
"""
SIZE = f"{REWRITTEN} SELECT coalesce(sum(pg_table_size(oid)), 0)::bigint FROM rewritten"  # noqa: S608  # constants
# Foreign keys are added back after the rows, which validates them. So are NOT VALID constraints,
# which the original rows may already violate.
CONSTRAINTS = f"""{REWRITTEN}
SELECT name, format('ALTER %s %s DROP CONSTRAINT %I', kind, name, conname),
  format('ALTER %s %s ADD CONSTRAINT %I %s', kind, name, conname, pg_get_constraintdef(oid)),
  format('COMMENT ON CONSTRAINT %I ON %s %s IS %L', conname, nullif(kind, 'TABLE'), name,
    obj_description(oid, 'pg_constraint'))
FROM pg_constraint, LATERAL (SELECT 'TABLE', conrelid::regclass::text WHERE conrelid <> 0
  UNION ALL SELECT 'DOMAIN', contypid::regtype::text WHERE conrelid = 0) AS holder (kind, name)
WHERE conparentid = 0 AND coninhcount = 0
  AND conrelid NOT IN (SELECT ftrelid FROM pg_foreign_table) AND (NOT convalidated
    OR contype = 'f' AND (conrelid IN (TABLE rewritten) OR confrelid IN (TABLE rewritten)))
"""  # noqa: S608  # constants
# The ascending sequences that give a column its values: by ownership, identity or default.
SEQUENCES = """
SELECT seqrelid FROM pg_sequence WHERE seqincrement > 0 AND seqrelid IN (
  SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass
    AND (refclassid, refobjid, refobjsubid) = (classid, $1::oid, $2)
  UNION SELECT refobjid FROM pg_depend
  JOIN pg_attrdef d ON (d.tableoid, d.oid) = (classid, objid)
  WHERE (refclassid, adrelid, adnum) = ('pg_class'::regclass, $1::oid, $2))
"""
ADVANCE = """
SELECT setval(seqrelid, least($2::numeric, seqmax)::bigint) FROM pg_sequence
WHERE seqrelid = $1::oid AND $2::numeric >= coalesce(pg_sequence_last_value(seqrelid), seqstart)
"""
# Each object keeps its OID, so that the rows that name it can still open it.
EMPTY_LARGE_OBJECTS = """
SET allow_system_table_mods = on;
TRUNCATE pg_largeobject;
DELETE FROM pg_description WHERE classoid = 'pg_largeobject'::regclass;
"""


class MaskError(Exception):
    """The mask cannot be applied; the message is in French."""


@dataclass
class Masking:
    """The tables to rewrite, the superuser's ``login``, and a ``folder`` on the copy's disk."""

    login: dict[str, Any]
    tables: list[Table]
    key: str
    codec: str
    folder: str
    _told: float = 0

    def run(self) -> None:
        """Apply the mask, or raise MaskError."""
        with self._connect(options=f"{OPTIONS} -c synchronous_commit=off") as admin:
            # Only a restored copy runs without archiving and with hot_standby off.
            if any(_value(admin, f"SHOW {n}") != "off" for n in ("archive_mode", "hot_standby")):
                raise MaskError("Ce serveur n'est pas une copie restaurée.")
            read = [table for table in self.tables if table["columns"]]
            # The rows are on the disk twice more: while they are sorted, and in their file.
            self._require_room(2 * _value(admin, SIZE, [table["oid"] for table in read]))
            with mask_rights.lent(admin), tempfile.TemporaryDirectory(dir=self.folder) as folder:
                with self._connect(user=mask_rights.ROLE) as session:
                    session.execute(SEARCH_PATH)
                    session.read_only = True
                    if problems := [line for table in read for line in _check(session, table)]:
                        raise MaskError("\n".join(problems))
                    for table in read:
                        self._read(session, table, Path(folder, str(table["oid"])))
                # A new session has none of the settings that a rule may have changed.
                with self._connect(user=mask_rights.ROLE) as session:
                    self._replace(admin, session, Path(folder))
            admin.execute(EMPTY_LARGE_OBJECTS)

    def _connect(self, **more: str) -> Connection:
        login = self.login | more | {"client_encoding": "UTF8"}
        return psycopg.connect(**login, autocommit=True, cursor_factory=RawCursor)

    def _read(self, session: Connection, table: Table, path: Path) -> None:
        """Write a table's new rows, shuffled because their order would reveal a serial key."""
        columns, substitute = table["columns"], self._substitute()
        kinds = [(n, one["substitute"]) for n, one in enumerate(columns) if one["substitute"]]
        query = f"{_select(table, columns)} ORDER BY pg_catalog.random()"
        ruled = ", ".join(one["name"] for one in columns if one["custom"])
        with (
            _explained(table["name"] + (f", règle sql de {ruled}" if ruled else "")),
            session.transaction(),
            session.cursor().copy(f"COPY ({query}) TO STDOUT {_encoding(session)}") as rows,
            path.open("wb") as file,
        ):
            for row in rows:
                fields = bytes(row)[:-1].split(b"\t")
                for n, kind in kinds:
                    try:
                        fields[n] = substitute(kind, fields[n])
                    except NotAnIntegerError:
                        raise MaskError(
                            f"{table['name']}.{columns[n]['name']} : substitute ne remplace que "
                            "des nombres entiers ; écrivez une règle sql."
                        ) from None
                file.write(b"\t".join(fields) + b"\n")
                self._tell(f"lecture de {table['name']}", file.tell)

    def _substitute(self) -> Callable[[str, bytes], bytes]:
        """Return a function that replaces a field of COPY's text format."""
        substitutes = Substitutes(self.key.encode(), self.codec)

        def compute(kind: str, field: bytes) -> bytes:
            if field == NULL:
                return field
            text = ESCAPE.sub(lambda one: UNESCAPED[one[0]], field.decode(errors="surrogateescape"))
            new: str = getattr(substitutes, kind)(text)
            return new.translate(ESCAPED).encode(errors="surrogateescape")

        cached = lru_cache(CACHED_VALUES)(compute)
        return lambda kind, field: (cached if len(field) <= CACHED_BYTES else compute)(kind, field)

    def _replace(self, admin: Connection, session: Connection, folder: Path) -> None:
        session.execute(NO_PATH)
        constraints = session.execute(CONSTRAINTS, [[one["oid"] for one in self.tables]]).fetchall()
        for _, drop, *_ in constraints:
            session.execute(drop)
        session.execute(SEARCH_PATH)
        for table in self.tables:
            with _explained(table["name"], [one["name"] for one in table["columns"]]):
                session.execute(f"TRUNCATE {table['rows']}")
                if table["columns"]:
                    self._write(session, table, folder / str(table["oid"]))
                    _advance_sequences(admin, session, table)
        session.execute(NO_PATH)
        for name, _, add, comment in constraints:
            self._tell(f"clés étrangères de {name}", int)
            with _explained(name):
                session.execute(f"{add}; {comment}")

    def _write(self, session: Connection, table: Table, path: Path) -> None:
        names = ", ".join(one["sql"] for one in table["columns"])
        statement = f"COPY {table['sql']} ({names}) FROM STDIN {_encoding(session)}"
        with path.open("rb") as file, session.cursor().copy(statement) as rows:
            while block := file.read(BLOCK_BYTES):
                rows.write(block)
                # libpq would otherwise buffer all that the server has not read yet.
                while session.pgconn.flush():
                    ready = select.select([session], [session], [])
                    if ready[0]:
                        session.pgconn.consume_input()
                self._tell(f"écriture de {table['name']}", file.tell)
        path.unlink()

    def _tell(self, step: str, done: Callable[[], int]) -> None:
        """Print the progress and check the free space, once a second."""
        if time.monotonic() > self._told + 1:
            self._told = time.monotonic()
            self._require_room(0)
            print(json.dumps({"step": step, "done": done()}), flush=True)

    def _require_room(self, needed: int) -> None:
        if (free := shutil.disk_usage(self.folder).free) < needed + RESERVE:
            raise MaskError(
                f"Le disque de la copie a {free >> 20} Mio libres, et il en faut "
                f"{needed + RESERVE >> 20} : faites de la place sur la machine du dépôt."
            )


def _value(connection: Connection, query: str, *values: object) -> Any:  # noqa: ANN401  # SQL
    return connection.execute(query, values).fetchall()[0][0]


def _encoding(session: Connection) -> str:
    """Return COPY's option for a database whose text need not be valid UTF-8."""
    raw = session.info.parameter_status("server_encoding") == "SQL_ASCII"
    return "(ENCODING 'SQL_ASCII')" if raw else ""


def _select(table: Table, columns: Sequence[dict[str, Any]]) -> str:
    return f"SELECT {', '.join(one['value'] for one in columns)} FROM {table['rows']}"  # noqa: S608  # quoted by the caller


def _check(session: Connection, table: Table) -> Iterator[str]:
    """Yield PostgreSQL's objection to each SQL rule; it has read no row, so it can be quoted."""
    for one in (one for one in table["columns"] if one["custom"]):
        try:
            session.execute(f"PREPARE rule AS {_select(table, [one])}; DEALLOCATE rule")
        except psycopg.Error as error:
            reason = error.diag.message_primary
            yield f"{table['name']}.{one['name']} : règle sql refusée ({reason})."


def _advance_sequences(admin: Connection, session: Connection, table: Table) -> None:
    """Move each sequence past the new values of its column, so that an INSERT finds a free key."""
    for one in (one for one in table["columns"] if one["renumbered"]):
        for (sequence,) in admin.execute(SEQUENCES, [table["oid"], one["number"]]).fetchall():
            highest = _value(session, f"SELECT pg_catalog.max({one['sql']}) FROM {table['rows']}")  # noqa: S608  # quoted by the caller
            admin.execute(ADVANCE, [sequence, highest])


@contextmanager
def _explained(subject: str, columns: Sequence[str] = ()) -> Iterator[None]:
    """Turn an error into a MaskError that has its code and names, since its text quotes values."""
    try:
        yield
    except psycopg.Error as error:
        found, code = error.diag, error.sqlstate or "connexion perdue"
        named = (one for one in columns if f", column {one}: " in (found.context or ""))
        facts = {
            "colonne": found.column_name or next(named, ""),
            "contrainte": found.constraint_name,
            "SQLSTATE": code,
        }
        details = ", ".join(f"{title} {fact}" for title, fact in facts.items() if fact)
        cause = CAUSES.get(code, f"PostgreSQL répond {type(error).__name__}")
        raise MaskError(f"{subject} : {cause} ({details}).") from None


def main() -> None:
    """Apply the mask of the standard input."""
    try:
        Masking(**json.load(sys.stdin)).run()
    # Any error of PostgreSQL that comes this far is about a definition, and not about a row.
    except (MaskError, psycopg.Error, OSError) as error:
        print(json.dumps({"error": str(error) or type(error).__name__}))
    else:
        print(json.dumps({"error": ""}))


if __name__ == "__main__":
    main()
