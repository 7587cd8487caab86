"""Write the statements that a load left out, as an SQL file for a superuser to review and run."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from urllib.parse import quote

from citadelle.base.workspace import Home
from citadelle.databases.dump import obstacles, recognise
from citadelle.databases.dump.dump_text import END_OF_ROWS, Rows
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Step
from citadelle.databases.dump.statement import Statement, relation
from citadelle.model.catalog.secret_settings import may_hold_key
from citadelle.model.parsing.quoting import identifier

HEAD = """\
-- Ce qu'un chargement, un clone ou une restauration n'a pas repris. Chaque ordre suit son erreur.
-- Relisez-le avant de le jouer en superutilisateur : il vient du dump, et peut tout faire.
-- Un déclencheur d'événement exécute sa fonction pour tous, superutilisateur compris : donnez-la
-- d'abord au superutilisateur. Les lignes insérées ici passent par les déclencheurs de leur table.
SET client_encoding = 'UTF8';
SET search_path = public;
"""
# The owner creates these, so that it has them even if the dump names no owner.
RELATIONS = ("create", "view", "create_table_as", "create_seq")


def path_of(home: Home, database: str) -> Path:
    """Return the file for a database's statements."""
    return home.build / "non-repris" / f"{quote(database, safe='')}.sql"


def _setting(one: Statement) -> str:
    """Return the name of the setting that a statement changes for the rest of its session."""
    name = one.setting[0]
    return "" if name.startswith("transaction") or getattr(one.node, "is_local", False) else name


def only(steps: Iterable[Step | Rows], numbers: Iterable[range]) -> Iterator[Step | Rows]:
    """Yield the steps with these numbers, their rows, and the steps that set up their session."""
    pending, wanted = sorted(numbers, key=lambda one: -one.start), False
    for step in steps:
        if isinstance(step, Step):
            while pending and step.number >= pending[-1].stop:
                pending.pop()
            failed = bool(pending) and step.number in pending[-1]
            wanted = failed or bool(_setting(step.statement))
        if wanted:
            yield step


def without_values(failures: Sequence[Failure]) -> list[Failure]:
    """Return the failures whose statements hold no row, without the errors, which may quote one."""
    return [
        replace(one, message=f"SQLSTATE {one.code}", detail="") if one.code else one
        for one in failures
        if not one.rows
    ]


def write(
    path: Path, steps: Iterable[Step | Rows], failures: Sequence[Failure], owner: str
) -> None:
    """Write the file with mode 0600, since it may hold rows and passwords.

    ``owner`` receives the relations that it creates, unless the dump then names their owner.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(HEAD.encode())
        file.writelines(_sql(steps, [one for one in failures if one.number], owner))
        file.flush()
        os.fsync(file.fileno())


def _sql(steps: Iterable[Step | Rows], failures: Sequence[Failure], owner: str) -> Iterator[bytes]:
    # Run later, a DROP that found nothing would remove what the file created after it.
    first = {one.number: one for one in failures if not one.nothing_to_drop}
    last = max((one.numbers.stop for one in first.values()), default=0)
    settings: dict[str, bytes] = {}
    for step in only(steps, (one.numbers for one in first.values())):
        if isinstance(step, Rows):
            yield step.data + END_OF_ROWS * step.last
        elif step.number >= last:
            return
        elif failure := first.get(step.number):
            yield from settings.values()
            settings.clear()
            yield _entry(step.statement, failure, owner).encode(
                step.statement.codec, "surrogateescape"
            )
        elif not (name := _setting(step.statement)):
            yield step.statement.data + b"\n"
        elif name != "role" and not may_hold_key(name, "".join(step.statement.setting[1])):
            settings.pop(name, None)
            settings[name] = step.statement.data + b"\n"


def _entry(one: Statement, failure: Failure, owner: str) -> str:
    """Return a statement that failed, after a comment that says why."""
    why = failure.shown(lines=False).encode(one.codec, "replace").decode(one.codec)
    sql = one.text
    if sql.startswith("\\"):  # psql would run it on the superuser's machine
        sql = "-- " + " ".join(sql.split())
    elif failure.unvalidated and (name := recognise.added_constraint(one)):
        table = ".".join(map(identifier, relation(one.node.relation)))
        sql = f"ALTER TABLE {table} VALIDATE CONSTRAINT {identifier(name)};"
    elif one.kind in RELATIONS and failure.code not in obstacles.DENIED:
        sql = f"SET ROLE {identifier(owner)};\n{sql}\nRESET ROLE;"
    return f"\n-- {why}\n{sql}\n"
