"""Give different realistic values to the different originals of a unique column.

The values that are taken are in a temporary SQLite file, so memory does not grow with the tables.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from backup.mask import scratch
from backup.mask.text import unaccented

MAX_ATTEMPTS = 1000
BUCKETS = 2**20
# Pseudonyms and originals are stored as their 64-bit hashes, so that more fit in the cache.
SCHEMA = """
CREATE TABLE taken (domain INTEGER, pseudonym INTEGER, original INTEGER,
  PRIMARY KEY (domain, pseudonym)) WITHOUT ROWID;
CREATE TABLE redrawn (domain INTEGER, original INTEGER, attempt INTEGER,
  PRIMARY KEY (domain, original)) WITHOUT ROWID;
"""
# This changes a row if the pseudonym is free, or already belongs to the same original.
TAKE = """
INSERT INTO taken VALUES (?, ?, ?)
ON CONFLICT DO UPDATE SET original = original WHERE original = excluded.original
"""


class ExhaustedError(Exception):
    """The rule has too few values, of the column's length, for so many originals."""


class Reservations:
    """The pseudonyms that are taken in all domains, since a process can open only so many files."""

    def __init__(self, path: Path) -> None:
        self._file = scratch.create(path, SCHEMA)
        # Most originals fall in a bucket where none was redrawn, and then need no query.
        self._has_redrawn = bytearray(BUCKETS)

    def take(self, domain: int, pseudonym: int, original: int, attempt: int) -> bool:
        """Give a pseudonym to an original, unless another one has it; tell whether that worked."""
        if not self._file.execute(TAKE, (domain, pseudonym, original)).rowcount:
            return False
        if attempt:
            self._file.execute("REPLACE INTO redrawn VALUES (?, ?, ?)", (domain, original, attempt))
            self._has_redrawn[original % BUCKETS] = 1
        return True

    def attempt(self, domain: int, original: int) -> int:
        """Return the attempt that gave an original its pseudonym."""
        if not self._has_redrawn[original % BUCKETS]:
            return 0
        query = "SELECT attempt FROM redrawn WHERE domain = ? AND original = ?"
        found = self._file.execute(query, (domain, original)).fetchone()
        return found[0] if found else 0


@dataclass(frozen=True)
class UniqueValues:
    """The pseudonyms of a unique column, and of the columns that reference it."""

    reservations: Reservations
    domain: int
    draw_attempt: Callable[[str, int], str]
    ignore_case: bool

    def reserve(self, values: Sequence[str]) -> None:
        """Give each value its first pseudonym that no earlier value has taken."""
        for value in filter(str.strip, values):
            original = self._original(value)
            for attempt in range(MAX_ATTEMPTS):
                # The unique index may ignore case and accents.
                pseudonym = hash(unaccented(self.draw_attempt(value, attempt).lower()))
                if self.reservations.take(self.domain, pseudonym, original, attempt):
                    break
            else:
                raise ExhaustedError

    def draw(self, value: str) -> str:
        """Return the pseudonym that a value has reserved."""
        attempt = self.reservations.attempt(self.domain, self._original(value))
        return self.draw_attempt(value, attempt)

    def _original(self, value: str) -> int:
        return hash(value.lower() if self.ignore_case else value)
