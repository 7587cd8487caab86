"""Give different realistic values to the different originals of a unique column.

The values that are taken are in a temporary SQLite file, so memory does not grow with the table.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from pathlib import Path

from backup.mask.text import unaccented

MAX_ATTEMPTS = 1000
BUCKETS = 2**16
# Pseudonyms and originals are stored as their 64-bit hashes, so that more fit in the cache.
SCHEMA = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA cache_size = -16000;
CREATE TABLE taken (pseudonym INTEGER PRIMARY KEY, original INTEGER);
CREATE TABLE redrawn (original INTEGER PRIMARY KEY, attempt INTEGER);
"""
# This changes a row if the pseudonym is free, or already belongs to the same original.
TAKE = """
INSERT INTO taken VALUES (?, ?)
ON CONFLICT DO UPDATE SET original = original WHERE original = excluded.original
"""


class ExhaustedError(Exception):
    """The rule has too few values, of the column's length, for so many originals."""


class UniqueValues:
    """The pseudonyms of a unique column, and of the columns that reference it."""

    def __init__(self, path: Path, draw: Callable[[str, int], str], *, ignore_case: bool) -> None:
        self._file = sqlite3.connect(path)
        self._file.executescript(SCHEMA)
        self._draw, self._ignore_case = draw, ignore_case
        # Most originals fall in a bucket where none was redrawn, and then need no query.
        self._has_redrawn = bytearray(BUCKETS)

    def reserve(self, values: Sequence[str]) -> None:
        """Give each value its first pseudonym that no earlier value has taken."""
        for value in filter(str.strip, values):
            original = self._original(value)
            for attempt in range(MAX_ATTEMPTS):
                # The unique index may ignore case and accents.
                pseudonym = hash(unaccented(self._draw(value, attempt).lower()))
                if self._file.execute(TAKE, (pseudonym, original)).rowcount:
                    break
            else:
                raise ExhaustedError
            if attempt:
                self._file.execute("REPLACE INTO redrawn VALUES (?, ?)", (original, attempt))
                self._has_redrawn[original % BUCKETS] = 1

    def release_memory(self) -> None:
        """Empty SQLite's cache, since a database may have many unique columns."""
        self._file.executescript("PRAGMA shrink_memory; PRAGMA cache_size = -500")

    def draw(self, value: str) -> str:
        """Return the pseudonym that a value has reserved."""
        original = self._original(value)
        if self._has_redrawn[original % BUCKETS]:
            query = "SELECT attempt FROM redrawn WHERE original = ?"
            if found := self._file.execute(query, (original,)).fetchone():
                return self._draw(value, found[0])
        return self._draw(value, 0)

    def _original(self, value: str) -> int:
        return hash(value.lower() if self._ignore_case else value)
