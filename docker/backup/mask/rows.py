"""Rewrite the rows of a disposable copy according to a mask, and empty its large objects.

The standard input holds the fields of `Masking` in JSON, with the key, which never reaches
PostgreSQL. Progress is printed as lines of JSON, and the last one has ``problems`` and
``warnings``. No message quotes a value. It runs under Patroni's Python, which has psycopg.

Every table is first read into a file (read.py), so that each rule sees the original rows of
all tables. A sample is then compared (leaks.py), and the files are loaded (write.py).
"""

from __future__ import annotations

import gc
import json
import sqlite3
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
from backup.archives.sealed_dump import OPTIONS
from backup.mask import joins, kept, offsets, rights
from backup.mask.dates import Dates
from backup.mask.leaks import Comparison
from backup.mask.read import Reader
from backup.mask.report import MaskError, Report
from backup.mask.rules import Rules
from backup.mask.work import ForeignKey, Table
from backup.mask.write import SEARCH_PATH, SIZE, Writer
from psycopg import Connection, RawCursor

# Only a restored copy runs without archiving and with hot_standby off.
IS_COPY = """
SELECT current_setting('archive_mode') = 'off' AND current_setting('hot_standby') = 'off'
"""
# Each object keeps its OID, so that the rows that name it can still open it.
EMPTY_LARGE_OBJECTS = """
SET allow_system_table_mods = on;
TRUNCATE pg_largeobject;
DELETE FROM pg_description WHERE classoid = 'pg_largeobject'::regclass;
"""


@dataclass
class Masking:
    """The work, the superuser's ``login``, and a ``folder`` on the copy's disk."""

    login: dict[str, Any]
    tables: list[Table]
    foreign_keys: list[ForeignKey]
    key: str
    codec: str
    folder: str
    time_zone: str
    sample_rows: int

    def run(self, report: Report) -> None:
        """Apply the mask. If the report gets a problem, the copy is only fit to erase."""
        with self._connect(options=f"{OPTIONS} -c synchronous_commit=off") as admin:
            if admin.execute(IS_COPY).fetchone() != (True,):
                raise MaskError("Ce serveur n'est pas une copie restaurée.")
            rewritten = [table.oid for table in self.tables if table.action == "rewrite"]
            (size,) = admin.execute(SIZE, [rewritten]).fetchall()[0]
            # The rows are on the disk twice more: while they are sorted, and in their file.
            report.require_room(2 * size)
            with (
                rights.lent(admin, report),
                tempfile.TemporaryDirectory(dir=self.folder) as folder,
            ):
                with self._connect(user=rights.ROLE) as session:
                    read = self._read_and_compare(session, report, Path(folder))
                unread = {table.oid for table in self.tables} - read.keys()
                changed = [table for table in read.values() if table.action != "keep"]
                with self._connect(user=rights.ROLE) as session:
                    writer = Writer(admin, session, report, Path(folder))
                    writer.replace(changed, unread)
                    if not report.problems:
                        writer.refresh_views()
            admin.execute(EMPTY_LARGE_OBJECTS)

    def _read_and_compare(
        self, session: Connection, report: Report, folder: Path
    ) -> dict[int, Table]:
        """Return, by OID, the tables whose rules could be applied."""
        session.execute(SEARCH_PATH)
        session.read_only = True
        rules = Rules(self.key.encode(), self.codec, folder)
        reader = Reader(
            session, rules, report, folder, self.codec, self.time_zone, self.sample_rows
        )
        for table in report.each("préparation des tables", self.tables):
            reader.prepare(table)
        read = {}
        for table in report.each("lecture des tables", self.tables):
            if reader.read(table):
                read[table.oid] = table
        for key in report.each("clés étrangères", self.foreign_keys):
            if key.table in read and key.target in read:
                reader.check_foreign_key(key, read[key.table], read[key.target])
        tables = list(read.values())
        report.problems.extend(Comparison(tables, reader.sample).problems())
        kept.check(tables, reader.sample, report, folder)
        offsets.check(tables, reader.sample, Dates(self.key.encode()), report)
        joins.check(tables, reader, report)
        return read

    def _connect(self, **more: str) -> Connection:
        login = {**self.login, **more, "client_encoding": "UTF8"}
        return psycopg.connect(**login, autocommit=True, cursor_factory=RawCursor)


def main() -> None:
    """Apply the mask of the standard input."""
    # A batch creates thousands of objects and no cycle, so frequent collections would find nothing.
    gc.set_threshold(100_000)
    fields = json.load(sys.stdin)
    fields["tables"] = [Table.of(table) for table in fields["tables"]]
    fields["foreign_keys"] = [ForeignKey(**key) for key in fields["foreign_keys"]]
    report = Report(fields["folder"])
    try:
        Masking(**fields).run(report)
    # Any error of PostgreSQL that comes this far is about a definition, and not about a row.
    except (MaskError, psycopg.Error, sqlite3.Error, OSError) as error:
        report.problems.append(str(error) or type(error).__name__)
    # Python's own message would quote the value.
    except (ValueError, LookupError, OverflowError) as error:
        report.problems.append(f"Une règle n'a pas su lire une valeur ({type(error).__name__}).")
    problems = list(dict.fromkeys(report.problems))
    print(json.dumps({"problems": problems, "warnings": report.warnings}))


if __name__ == "__main__":
    main()
