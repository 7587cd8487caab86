"""Record a loaded database until it is declared and open, so that its command can resume.

A database whose rows are copied, but whose last statements failed, is kept under a name of its own.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from typing import NotRequired, TypedDict, cast

from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.deploy.migration import records
from citadelle.model.parsing.quoting import literal
from citadelle.model.topology import Topology
from citadelle.shared.dumps import LOADER

SKIP = "--skip-unsupported"
# The database is recorded by its oid, which it keeps when it is renamed.
NOTED = """
SET client_min_messages = warning;
CREATE TABLE IF NOT EXISTS citadelle.loaded (base oid, command text, outcome text);
DELETE FROM citadelle.loaded USING pg_database d WHERE base = d.oid AND datname = {2};
INSERT INTO citadelle.loaded SELECT oid, {0}, {1} FROM pg_database WHERE datname = {2};
"""
FOUND = r"""
SELECT format('SELECT outcome FROM citadelle.loaded WHERE base = %s::oid AND command = %L', oid, {})
FROM pg_database WHERE datname = {} AND to_regclass('citadelle.loaded') IS NOT NULL \gexec
"""
ALL = rf"""
SELECT 'SELECT json_object_agg(datname, command::json) FROM citadelle.loaded
  JOIN pg_database ON oid = base WHERE datname <> ''{LOADER}'''
WHERE to_regclass('citadelle.loaded') IS NOT NULL \gexec
"""  # noqa: S608  # a constant
KEPT = r"""
SELECT format('SELECT outcome FROM citadelle.loaded WHERE base = %s::oid', oid)
FROM pg_database WHERE datname = '{}' AND to_regclass('citadelle.loaded') IS NOT NULL \gexec
"""
STATUS_SECONDS = 6
FORGOTTEN = """
DELETE FROM citadelle.loaded WHERE base NOT IN (SELECT oid FROM pg_database WHERE datname <> {});
"""


class StoredOutcome(TypedDict):
    """The record of a completed load, which has the fields of `load_outcome.Outcome`."""

    relations: int
    rows: int
    notes: Sequence[str]
    differences: Sequence[str] | None
    skipped: str
    compared: NotRequired[str]
    unchecked: NotRequired[Sequence[str]]


class StoredRoles(TypedDict):
    """The fields of `rewrite.Roles`, with each set as a sorted list."""

    owner: str
    kept: list[str]
    merged: list[str]
    ignored: list[str]
    new: list[str]
    cluster: dict[str, str]
    former: str
    same: bool


class KeptLoad(TypedDict, total=False):
    """The record of a load that was set aside. It has every key, or is empty if no load is kept."""

    roles: StoredRoles
    # The kind and name of each object that the superuser created before the dump ran.
    present: list[list[str]]
    notes: list[str]
    rows: int
    # The numbers of the statements to try again.
    failed: list[int]
    # The command, the file's stamp and the owner, which must be the same to resume.
    identity: list[str]
    # The output of `load_job.UNLOGGED`, which a crash or a failover changes.
    unlogged: str


def note(topology: Topology, leader: str, command: str, outcome: StoredOutcome | KeptLoad) -> None:
    """Record what a command has loaded, before the database takes its name."""
    run_sql(topology, leader, NOTED.format(*map(literal, (command, json.dumps(outcome), LOADER))))


def find(topology: Topology, leader: str, name: str, command: str) -> StoredOutcome | None:
    """Return what this command recorded about a database; None once the command finished."""
    answer = run_sql(topology, leader, FOUND.format(literal(command), literal(name))).strip()
    outcome: StoredOutcome | None = json.loads(answer) if answer else None
    return outcome


def kept_name(name: str) -> str:
    """Return the name under which an unfinished load of this database is kept."""
    return f"{LOADER}_{hashlib.sha256(name.encode()).hexdigest()[:8]}"


def keep(topology: Topology, leader: str, name: str, command: str, state: KeptLoad) -> None:
    """Set the temporary database aside, with what its command needs to finish it."""
    note(topology, leader, json.dumps(["kept", name, *json.loads(command)]), state)
    run_sql(topology, leader, f"ALTER DATABASE {LOADER} RENAME TO {kept_name(name)};")


def kept(topology: Topology, leader: str, name: str) -> KeptLoad:
    """Return the state given to :func:`keep`; nothing if no load of this database is kept."""
    answer = run_sql(topology, leader, KEPT.format(kept_name(name)))
    return cast("KeptLoad", records.kept_load(json.loads(answer.strip() or "{}")))


def take_back(topology: Topology, leader: str, name: str) -> None:
    """Make a kept database the temporary one again."""
    run_sql(topology, leader, f"ALTER DATABASE {kept_name(name)} RENAME TO {LOADER};")


def discard(topology: Topology, leader: str, name: str) -> None:
    """Drop a kept database."""
    sql = f"DROP DATABASE IF EXISTS {kept_name(name)} WITH (FORCE);"
    run_sql(topology, leader, sql, seconds=CHECKPOINT_SECONDS)


def unfinished(topology: Topology, leader: str) -> dict[str, list[str]]:
    """Return, for each recorded database, the arguments of the task that finishes it."""
    rows = json.loads(run_sql(topology, leader, ALL, seconds=STATUS_SECONDS).strip() or "{}")
    return {name: _arguments(name, *command) for name, command in rows.items()}


def _arguments(name: str, kind: str, origin: str, *rest: str) -> list[str]:
    """Turn a command, as commands/db/transfers.py identifies it, back into a command line."""
    if kind == "kept":
        return [*_arguments(origin, *rest), SKIP]
    if kind == "clone":
        return ["db.clone", origin, name]
    # After the file's path, a load has its date, the owner and the database of a pg_dumpall.
    options = zip(("--base", "--owner", "--source"), (name, *rest[1:]), strict=False)
    given = [word for pair in options if pair[1] for word in pair] if kind == "load" else []
    return ["db.load", origin, *given]


def forget(topology: Topology, leader: str, name: str) -> None:
    """Remove the record of a database, and those of databases that are gone."""
    run_sql(topology, leader, FORGOTTEN.format(literal(name)))
