"""Report a mask's progress and its problems, in French and without quoting any value."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TypeVar

import psycopg
from backup.mask.keys import NotAnIntegerError, TooLongError
from backup.mask.unique import ExhaustedError

Item = TypeVar("Item")

# This much always stays free for the other users of the disk.
RESERVE, MIB = 2**30, 2**20
CAUSES = {
    "21000": "une sous-requête rend plusieurs lignes",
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
RULE_FAILURES: dict[type[Exception], str] = {
    NotAnIntegerError: "cette règle ne remplace que des nombres entiers ; écrivez une règle sql",
    TooLongError: "une valeur est trop longue pour être une clé ; prenez label ou empty",
    ExhaustedError: "cette règle a trop peu de valeurs pour cette clé unique ; prenez key",
}


class MaskError(Exception):
    """The work cannot go on."""


class RuleError(Exception):
    """A rule fails on one table; the others can still be checked."""


@dataclass
class Report:
    """The problems, which stop the dump, and the warnings. ``folder`` is on the copy's disk."""

    folder: str
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    _last_progress: float = 0
    _position: str = ""

    def each(self, step: str, items: Collection[Item]) -> Iterator[Item]:
        """Yield the items of a step; meanwhile, the progress says which one is reached."""
        for number, item in enumerate(items, 1):
            self._position = f" ({number} sur {len(items)})"
            self.progress(step)
            yield item
        self._position = ""

    def progress(self, step: str, done_bytes: int = 0) -> None:
        """Print the progress and check the free space, once a second."""
        if time.monotonic() > self._last_progress + 1:
            self._last_progress = time.monotonic()
            self.require_room(0)
            print(json.dumps({"step": step + self._position, "done": done_bytes}), flush=True)

    def require_room(self, needed: int) -> None:
        """Raise MaskError unless the disk has room for this many bytes."""
        if (free := shutil.disk_usage(self.folder).free) < needed + RESERVE:
            raise MaskError(
                f"Le disque de la copie a {free // MIB} Mio libres, et il en faut "
                f"{(needed + RESERVE) // MIB} : faites de la place sur la machine du dépôt."
            )

    @contextmanager
    def collecting(self, subject: str, column: str = "") -> Iterator[None]:
        """Record the block's failure as a problem, and go on after the block."""
        try:
            yield
        except RuleError as error:
            self.problems.append(str(error))
        except psycopg.Error as error:
            self.problems.append(explained(subject, error, column))


def explained(subject: str, error: psycopg.Error, column: str = "") -> str:
    """Describe an error by its code and its objects, since PostgreSQL's text quotes values."""
    if not error.sqlstate:
        raise MaskError(f"{subject} : la connexion à la copie est perdue.")
    facts = {
        "colonne": error.diag.column_name or column,
        "contrainte": error.diag.constraint_name,
        "SQLSTATE": error.sqlstate,
    }
    details = ", ".join(f"{title} {fact}" for title, fact in facts.items() if fact)
    cause = CAUSES.get(error.sqlstate, f"PostgreSQL répond {type(error).__name__}")
    return f"{subject} : {cause} ({details})."


def copied_column(error: psycopg.Error, names: Sequence[str]) -> str:
    """Return the column at which a COPY has failed, if PostgreSQL names one."""
    context = error.diag.context or ""
    return next((name for name in names if f", column {name}: " in context), "")


@contextmanager
def applying_rule(column: str) -> Iterator[None]:
    """Name the column in the failure of a rule that Python computes."""
    try:
        yield
    except tuple(RULE_FAILURES) as error:
        raise RuleError(f"{column} : {RULE_FAILURES[type(error)]}.") from None
