"""Choose the databases that a selective restore leaves out, and recognise them after the replay.

pgBackRest restores an excluded database as sparse files, which PostgreSQL could read as empty
tables. So its PG_VERSION file is replaced by a mark. PostgreSQL then refuses every session there,
autovacuum's included, and the mark follows the files when the replay renames, moves or copies the
database. The names in the backup are thus only a first guess at what is needed.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections import Counter
from collections.abc import Collection, Iterable
from pathlib import Path

from backup.archives.sealed_dump import SealedDump
from backup.repository import stanzas
from backup.repository.stanzas import read_command
from backup.repository.state_files import replace

from citadelle.shared.repository_records import Databases, Plan

ALWAYS_RESTORED = ("postgres", "template0", "template1")
DATABASE_FILE = re.compile(r"(?:pg_data/base|pg_tblspc/\d+/[^/]+)/(?P<oid>\d+)/(?P<file>[^/]+)")
MARK = "excluded database "
# A plan is passed as one argument, which Linux limits to 128 KiB.
MOST_EXCLUDED = 400
# The replay writes to the excluded databases too, and must leave this much of the disk free.
RESERVE_BYTES = 2**30
# These workers would keep trying to enter the excluded databases.
SERVER_OPTIONS = ("--autovacuum=off", "--max-logical-replication-workers=0")
OIDS = "SELECT json_object_agg(datname, oid) FROM pg_database;"
# postmaster.pid gives the port on this line, counted from zero.
PORT_LINE = 3


def narrow(plan: Plan, databases: Collection[str], superuser: str) -> Plan:
    """Return the plan that restores only these databases, with the ``size`` that it writes."""
    others = [
        (oid, database)
        for oid, database in _read_backup(plan["label"]).items()
        if database["name"] not in (*databases, *ALWAYS_RESTORED)
    ]
    others.sort(key=lambda other: other[1]["size"], reverse=True)
    excluded = dict(others[:MOST_EXCLUDED])
    return plan | {
        "databases": sorted(databases),
        "superuser": superuser,
        "excluded": excluded,
        "size": plan["size"] - total_size(excluded),
        # The reserve never makes this plan ask for more space than the whole one.
        "reserve": min(RESERVE_BYTES, total_size(excluded)),
    }


def widen(plan: Plan, oids: Collection[str]) -> Plan:
    """Return a selective plan that also restores these databases."""
    excluded = {oid: database for oid, database in plan["excluded"].items() if oid not in oids}
    added_size = total_size(plan["excluded"]) - total_size(excluded)
    return plan | {"excluded": excluded, "size": plan["size"] + added_size}


def total_size(databases: Databases) -> int:
    """Return the bytes that these databases have in the backup."""
    return sum(database["size"] for database in databases.values())


def _read_backup(label: str) -> Databases:
    manifest = stanzas.backups(stanzas.of_backup(label)) / label / "backup.manifest"
    with subprocess.Popen(
        read_command(manifest), stdout=subprocess.PIPE, encoding="utf-8", errors="replace"
    ) as reader:
        found = parse_manifest(reader.stdout or ())
    # Without the manifest nothing is excluded, and the restore itself reports the damage.
    return {} if reader.returncode else found


def parse_manifest(lines: Iterable[str]) -> Databases:
    """Return the databases that can be excluded from a backup.

    One that was created or dropped during the backup may lack its name or its PG_VERSION file.
    """
    section = ""
    names: dict[str, str] = {}
    sizes: Counter[str] = Counter()
    with_version_file = set()
    for line in map(str.rstrip, lines):
        key, separator, value = line.rpartition("={")
        if line.startswith("[") and line.endswith("]"):
            section = line
        elif section == "[db]" and separator:
            names[str(json.loads("{" + value)["db-id"])] = key
        elif section == "[target:file]" and (path := DATABASE_FILE.fullmatch(key)):
            sizes[path["oid"]] += json.loads("{" + value)["size"]
            if path["file"] == "PG_VERSION":
                with_version_file.add(path["oid"])
    return {
        oid: {"name": name, "size": sizes[oid]}
        for oid, name in names.items()
        if oid in with_version_file
    }


def mark_excluded(data: Path, oids: Iterable[str]) -> None:
    """Mark the databases that pgBackRest has left out, before PostgreSQL starts."""
    for oid in oids:
        for file in _version_files(data, oid):
            replace(file, MARK + oid)


def excluded_origins(data: Path, oid: str) -> set[str]:
    """Return the OID of the excluded database that this one is, or was copied from, if any."""
    contents = (file.read_text() for file in _version_files(data, oid))
    return {text.removeprefix(MARK) for text in contents if text.startswith(MARK)}


def _version_files(data: Path, oid: str) -> list[Path]:
    return [*data.glob(f"base/{oid}/PG_VERSION"), *data.glob(f"pg_tblspc/*/*/{oid}/PG_VERSION")]


def lacking(plan: Plan, data: Path) -> set[str]:
    """Ask the running copy which excluded databases the wanted ones come from.

    Raises:
        DumpError: if its `postgres` database does not open.
    """
    port = int((data / "postmaster.pid").read_text().splitlines()[PORT_LINE])
    client = SealedDump("postgres", recipients=(), user=plan["superuser"], port=port)
    oids = json.loads(client.ask(OIDS))
    found: set[str] = set()
    for name in oids.keys() & plan["databases"]:
        found |= excluded_origins(data, oids[name])
    return found
