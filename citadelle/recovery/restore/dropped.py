"""A database whose DROP was replayed, though it came after the moment that was asked for.

Replay stops at the first commit after its target. On a quiet cluster that is the DROP's own, and
the database's files are removed before it (dropdb, in PostgreSQL's dbcommands.c).
"""

from __future__ import annotations

import re

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients import engine
from citadelle.recovery.restore.copies import FOLDER, Copy

# What DROP DATABASE first writes into datconnlimit, outside any transaction.
INVALID = -2
MARKED = f"""
SELECT oid, pg_stat_file(format('base/%s/PG_VERSION', oid), true) IS NULL
FROM pg_database WHERE datconnlimit = {INVALID};
"""  # noqa: S608  # a constant
# Its last line has the timeline that was replayed, and where it was left.
HISTORY = """
SELECT pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history');
"""
FORK = re.compile(r"^(\d+)\t([0-9A-F]+)/([0-9A-F]+)", re.MULTILINE)
SEGMENT_BITS = 24
# The commit follows as soon as the files are gone.
SOUGHT_SEGMENTS = 8
READ = "read to its end"
# $1: a segment, $2: the programs. pg_waldump may end on an error where the segment does.
RECORDS = f"""
cd {FOLDER}; trap 'rm -f "$1"' EXIT
pgbackrest --config=/etc/citadelle/pgbackrest.conf --stanza=main archive-get "$1" "$PWD/$1" >&2
LC_ALL=C "$2/pg_waldump" --rmgr=Database "$1" 2>&1 && echo "{READ}" || true
"""
END = re.compile(
    rf"^{READ}$|error: (error in WAL record at|could not find (file|a valid record))", re.MULTILINE
)


def bring_back(copy: Copy, steps: Steps) -> None:
    """If a copy has a database half dropped, replay again, up to just before its removal."""
    for oid, gone in _marked(copy):
        if gone and "lsn" not in copy.plan() and (lsn := _before_removal(copy, oid)):
            console.print("Le rejeu a atteint un DROP DATABASE : il reprend, jusqu'avant lui.")
            copy.start(copy.plan() | {"lsn": lsn}, copy.request() or "", fresh=False)
            copy.wait(steps)
    for oid, gone in _marked(copy):
        if not gone:
            copy.sql(f"UPDATE pg_database SET datconnlimit = -1 WHERE oid = {oid};")  # noqa: S608  # a number


def _marked(copy: Copy) -> list[tuple[int, bool]]:
    """Return the databases whose DROP has begun, and whether their files are gone."""
    rows = (row.split("|") for row in copy.sql(MARKED).split())
    return [(int(oid), gone == "t") for oid, gone in rows]


def _before_removal(copy: Copy, oid: int) -> str | None:
    """Return the position of the last record before the one that removes a database's files."""
    timeline, high, low = FORK.findall(copy.sql(HISTORY))[-1]
    last, plan = (int(high, 16) << 32 | int(low, 16)) >> SEGMENT_BITS, copy.plan()
    programs = f"/usr/lib/postgresql/{plan['version']}/bin"
    for number in range(last, plan["consistent"] - 1, -1)[:SOUGHT_SEGMENTS]:
        segment = f"{int(timeline):08X}{number // 256:08X}{number % 256:08X}"
        said = engine.execute(copy.name, "sh", "-euc", RECORDS, "sh", segment, programs)
        if found := re.search(rf"prev (\w+/\w+), desc: DROP .*/{oid}\b", said):
            return found[1]
        if not END.search(said):
            raise CitadelleError(
                f"Le rejeu a atteint un DROP DATABASE, et le segment {segment} n'a pas pu être lu "
                f"({said.strip()[-200:]}). Relancez la restauration, vers un instant antérieur."
            )
    return None  # a DROP that was interrupted long before
