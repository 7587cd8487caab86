"""Write the statements that a load left out, as an SQL file for a superuser to review and run."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from citadelle.databases.dump import obstacles
from citadelle.databases.dump.dump_text import END_OF_ROWS, Rows, Statement
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Step
from citadelle.model.parsing.quoting import identifier

HEAD = """\
-- Ce que « invoke db.load --skip-unsupported » n'a pas chargé. Chaque ordre suit son erreur.
-- Relisez-le avant de le jouer en superutilisateur : il vient du dump, et peut tout faire.
-- Un déclencheur d'événement exécute sa fonction pour tous, superutilisateur compris : donnez-la
-- d'abord au superutilisateur. Les lignes insérées ici passent par les déclencheurs de leur table.
SET client_encoding = 'UTF8';
SET search_path = public;
"""
# Matches a statement that changes a setting of the session, and captures the setting's name.
SETTING = re.compile(
    r"(?i)(?:(?:RE)?SET\s+(?:SESSION\s+)?|SELECT pg_catalog\.set_config\(')"
    r"(?!LOCAL\b|TRANSACTION\b|CONSTRAINTS\b)([\w.]+)[^\n]*$"
)
ROLE_CHANGES = re.compile(r'^SET ROLE "(?:[^"]|"")*";\n|\n(?:RE)?SET ROLE[^\n]*;$')
RELATION = r"(?i)CREATE\s+(?:UNLOGGED\s+|MATERIALIZED\s+)?(?:TABLE|VIEW|SEQUENCE)\b"


def only(steps: Iterable[Step | Rows], numbers: Iterable[range]) -> Iterator[Step | Rows]:
    """Yield the steps with these numbers, their rows, and the steps that set up their session."""
    pending, wanted = sorted(numbers, key=lambda one: -one.start), False
    for step in steps:
        if isinstance(step, Step):
            while pending and step.number >= pending[-1].stop:
                pending.pop()
            failed = bool(pending) and step.number in pending[-1]
            wanted = failed or bool(SETTING.match(step.statement.text))
        if wanted:
            yield step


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
        elif not (found := SETTING.match(step.statement.text)):
            yield step.statement.data + b"\n"
        elif found[1].upper() != "ROLE":
            settings[found[1]] = step.statement.data + b"\n"


def _entry(one: Statement, failure: Failure, owner: str) -> str:
    """Return a statement that failed, after a comment that says why."""
    why = failure.shown(lines=False).encode(one.codec, "replace").decode(one.codec)
    sql = ROLE_CHANGES.sub("", one.text)
    if sql.startswith("\\"):  # psql would run it on the superuser's machine
        sql = "-- " + " ".join(sql.split())
    elif failure.unvalidated and (found := one.match(obstacles.CONSTRAINT)):
        sql = f"{one.part(found)} VALIDATE CONSTRAINT {one.part(found, 2)};"
    elif one.match(RELATION) and failure.code not in obstacles.DENIED:
        sql = f"SET ROLE {identifier(owner)};\n{sql}\nRESET ROLE;"
    return f"\n-- {why}\n{sql}\n"
