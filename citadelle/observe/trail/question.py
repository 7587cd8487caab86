"""Read the options of `invoke trace`: a period, and what to look for."""

from __future__ import annotations

import functools
import re
import string
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import NamedTuple

from citadelle.base.errors import CitadelleError
from citadelle.model.parsing import spelling, timestamps
from citadelle.model.parsing.quoting import identifier
from citadelle.observe.trail.gaps import Period
from citadelle.observe.trail_kinds import KINDS, LOGIN, READ, REFUSAL, WRITE

IDENTIFIER = r'"(?:[^"]|"")+"|[^\s".,;]+'
QUALIFIED = re.compile(rf"({IDENTIFIER})\.({IDENTIFIER})")
# PostgreSQL changes the case of no other letter in a name without quotes.
LOWER_CASE = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)
# Without --until the search has no end, since the servers' clocks may be ahead of this one.
NO_END = datetime(9000, 1, 1, tzinfo=UTC)


class Name(NamedTuple):
    """The name of a table or of a function, without its quotes."""

    schema: str
    name: str

    def __str__(self) -> str:
        return ".".join(map(_quoted, self))


@dataclass(frozen=True)
class Question:
    """What to look for from ``since`` to just before ``until``; an empty field selects all."""

    since: datetime
    until: datetime = NO_END
    user: str = ""
    about: str = ""
    kind: str = ""
    base: str = ""
    operator: str = ""
    table: Name | None = None

    def __post_init__(self) -> None:
        known = (*KINDS.values(), REFUSAL, LOGIN)
        if self.kind and self.kind not in known:
            raise CitadelleError(f"« {self.kind} » : attendu {', '.join(known)}.")
        if self.table and self.kind not in ("", READ, WRITE):
            raise CitadelleError(
                f"--table liste les lectures et les écritures. Pour la sorte « {self.kind} », "
                "cherchez le nom de la table avec --about."
            )
        start, end = self.period
        if start >= end:
            raise CitadelleError(
                "La période est vide : --since, qui vaut 24h par défaut, doit être passé et "
                "précéder --until."
            )

    @functools.cached_property
    def period(self) -> Period:
        """The part of the period that has passed."""
        return self.since.timestamp(), min(self.until, datetime.now(UTC)).timestamp()

    @property
    def kinds(self) -> tuple[str, ...]:
        """The kinds of events to list. Logins are left out unless they are asked for."""
        if self.kind:
            return (self.kind,)
        return (READ, WRITE) if self.table else (*KINDS.values(), REFUSAL)


def _quoted(word: str) -> str:
    return word if re.fullmatch(r"[a-z_][a-z0-9_$]*", word) else identifier(word)


def _unquoted(word: str) -> str:
    return word[1:-1].replace('""', '"') if word.startswith('"') else word.translate(LOWER_CASE)


@functools.lru_cache(maxsize=4096)
def split_name(text: str) -> Name | None:
    """Read ``schema.name`` as PostgreSQL does, or return None."""
    found = QUALIFIED.fullmatch(text)
    return Name(_unquoted(found[1]), _unquoted(found[2])) if found else None


def parse_table(text: str) -> Name:
    """Parse the name of a table, with its schema."""
    if name := split_name(spelling.plain(text).strip()):
        return name
    raise CitadelleError(f"« {text} » : attendu une table et son schéma, comme public.patients.")


def parse_since(text: str) -> datetime:
    """Parse the start of a period: a duration, a day, or a time in this machine's time zone."""
    return _parse(text, days_later=0)


def parse_until(text: str) -> datetime:
    """Parse the end of a period. A day is included whole."""
    return _parse(text, days_later=1) if text else NO_END


def _parse(text: str, days_later: int) -> datetime:
    with suppress(ValueError, OverflowError):
        if day := _day(text):
            return datetime.combine(day + timedelta(days_later), time()).astimezone(UTC)
    with suppress(ValueError, OverflowError):
        return datetime.fromisoformat(text).astimezone(UTC)
    now = datetime.now(UTC).astimezone()
    for words in (f"il y a {text}", text):
        with suppress(ValueError):
            # The clocks may have changed since, so the offset of that time is used.
            zone = timestamps.parse(words, now).astimezone().tzinfo
            return timestamps.parse(words, now.astimezone(zone))
    raise CitadelleError(f"« {text} » : attendu 30min, 24h, 7j, 2026-01-31 ou « hier 18 h ».")


def _day(text: str) -> date | None:
    """Return the day that a text names, unless it also gives a time."""
    with suppress(ValueError):
        return date.fromisoformat(text)
    with suppress(ValueError):
        now = datetime.now(UTC).astimezone()
        return timestamps.parse(f"{text} 0 h", now).astimezone(now.tzinfo).date()
    return None
