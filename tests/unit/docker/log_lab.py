"""Provide sample log lines and log files for the tests of the log keeper."""

from __future__ import annotations

import json
from pathlib import Path

# PostgreSQL logs these source files for pgAudit's lines and for a role's RAISE LOG.
TRAIL, RAISED = "pgaudit.c", "pl_exec.c"


def line(message: str, source: str = RAISED) -> bytes:
    """Return a line as PostgreSQL 17 writes it, its fields in that order."""
    moment = "2026-01-02 03:04:05.678 UTC"
    entry = {"timestamp": moment, "user": "app", "message": message, "file_name": source}
    return json.dumps(entry, separators=(",", ":")).encode() + b"\n"


def write(directory: Path, name: str, *lines: bytes) -> Path:
    """Add lines to a file, as PostgreSQL does."""
    path = directory / name
    with path.open("ab") as file:
        file.writelines(lines)
    return path
