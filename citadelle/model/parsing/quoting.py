"""Names of databases and roles as text in each syntax that has to carry them."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable

# PostgreSQL's NAMEDATALEN - 1, and PgBouncer's MAX_DBNAME - 1.
NAME_BYTES = 63
# What follows a database's name at PgBouncer: read/write, read only, one session for each client.
ENTRIES = ("", "_ro", "_session")
# Settings whose items are quoted one by one (GUC_LIST_QUOTE).
LISTS = ("search_path", "temp_tablespaces")


def identifier(name: str) -> str:
    """Return a name for SQL, pg_hba.conf and PgBouncer's hba file."""
    return '"' + name.replace('"', '""') + '"'


def listed(names: Iterable[str]) -> str:
    """Return names as a setting such as search_path has them."""
    return ", ".join(one if re.fullmatch(r"[a-z0-9_$]+", one) else identifier(one) for one in names)


def unlisted(value: str) -> list[str]:
    """Return the names of such a setting as PostgreSQL reads them: in lower case, unless quoted."""
    items = (item.strip() for item in re.findall(r'(?:"[^"]*"|[^,])+', value) or [""])
    return [one[1:-1].replace('""', '"') if one.startswith('"') else one.lower() for one in items]


def console_word(name: str) -> str:
    """Return a database's name for an order of PgBouncer's console."""
    return name if re.fullmatch(r"[a-z0-9_]+", name) else identifier(name)


def literal(text: str) -> str:
    """Return an SQL string, whatever standard_conforming_strings says."""
    quoted = "'" + text.replace("'", "''").replace("\\", "\\\\") + "'"
    return f"E{quoted}" if "\\" in text else quoted


def conninfo(value: str) -> str:
    """Return a value for libpq's ``key=value`` strings."""
    return "'" + value.replace("\\", "\\\\").replace("'", "\\'") + "'"


def pooler_value(value: str) -> str:
    """Return a value for a line of PgBouncer's ``[databases]``."""
    return "'" + value.replace("'", "''") + "'"


def suffixed(name: str, suffix: str) -> str:
    """Return a derived name; one that would be too long is cut, and kept distinct by a digest."""
    if len(f"{name}{suffix}".encode()) <= NAME_BYTES:
        return f"{name}{suffix}"
    end = f"_{hashlib.sha256(name.encode()).hexdigest()[:6]}{suffix}"
    return name.encode()[: NAME_BYTES - len(end.encode())].decode(errors="ignore") + end


def entry(database: str, suffix: str = "") -> str:
    """Return what a pooler's clients call a database: its file cannot name an apostrophe."""
    return suffixed(database.replace("'", "_"), suffix)
