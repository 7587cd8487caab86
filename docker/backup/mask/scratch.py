"""Open the temporary SQLite files that hold what would make memory grow with the database."""

from __future__ import annotations

import sqlite3
from pathlib import Path

SETTINGS = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA temp_store = MEMORY;
PRAGMA cache_size = -16000;
"""


def create(path: Path, schema: str) -> sqlite3.Connection:
    """Return a new file with these tables; it takes at most 16 MB of memory."""
    file = sqlite3.connect(path)
    file.executescript(SETTINGS + schema)
    return file
