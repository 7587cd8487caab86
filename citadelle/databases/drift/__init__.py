"""Find what was changed by hand in PostgreSQL's roles, databases and rights, and undo it.

A value has drifted if it is neither the one last applied nor the one that databases.yml now
declares. A difference between these two is a change that the operator asks for (state.py).
"""

from citadelle.databases.drift.changes import APPLIED_SCHEMA, QUERY, SESSION, of, parse, read, undo

__all__ = [
    "APPLIED_SCHEMA",
    "QUERY",
    "SESSION",
    "of",
    "parse",
    "read",
    "undo",
]
