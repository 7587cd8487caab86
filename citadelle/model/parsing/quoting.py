"""Quote database and role names, and other values, for SQL, PgBouncer and a shell."""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Iterable

from psycopg import sql

# PostgreSQL's NAMEDATALEN - 1, and PgBouncer's MAX_DBNAME - 1.
NAME_BYTES = 63
# PgBouncer offers each database under these suffixes: read/write, read-only, session pooling.
ENTRIES = ("", "_ro", "_session")
# Settings whose items are quoted one by one (GUC_LIST_QUOTE).
LISTS = ("search_path", "temp_tablespaces")


def identifier(name: str) -> str:
    """Quote a name for SQL, pg_hba.conf and PgBouncer's hba file."""
    return _quoted(sql.Identifier, name)


def format_list(names: Iterable[str]) -> str:
    """Format names as the value of a list setting such as search_path."""
    return ", ".join(one if re.fullmatch(r"[a-z0-9_$]+", one) else identifier(one) for one in names)


def parse_list(value: str) -> list[str]:
    """Split a list setting as PostgreSQL does: names are lower-cased unless quoted."""
    items = (item.strip() for item in re.findall(r'(?:"[^"]*"|[^,])+', value) or [""])
    return [one[1:-1].replace('""', '"') if one.startswith('"') else one.lower() for one in items]


def console_word(name: str) -> str:
    """Quote a database name, if necessary, for a command of PgBouncer's console."""
    return name if re.fullmatch(r"[a-z0-9_]+", name) else identifier(name)


def literal(text: str) -> str:
    """Quote an SQL string literal, valid whatever standard_conforming_strings is."""
    return _quoted(sql.Literal, text).lstrip()


def _quoted(kind: type[sql.Identifier | sql.Literal], text: str) -> str:
    # The names of a dump in SQL_ASCII may hold surrogates, which psycopg refuses. Latin-1 carries
    # each byte through it unchanged.
    carried = text.encode(errors="surrogatepass").decode("latin-1")
    return kind(carried).as_string().encode("latin-1").decode(errors="surrogatepass")


def shell_word(word: str) -> str:
    """Quote a word for a shell, with double quotes where that keeps SQL literals readable."""
    if "'" in word and not set(word) & set('"$`\\!'):
        return f'"{word}"'
    return shlex.quote(word)


def pooler_value(value: str) -> str:
    """Quote a value for a line of PgBouncer's ``[databases]``."""
    return "'" + value.replace("'", "''") + "'"


def suffixed(name: str, suffix: str) -> str:
    """Append a suffix to a name; if too long, the name is cut and kept unique by a digest."""
    if len(f"{name}{suffix}".encode()) <= NAME_BYTES:
        return f"{name}{suffix}"
    end = f"_{hashlib.sha256(name.encode()).hexdigest()[:6]}{suffix}"
    return name.encode()[: NAME_BYTES - len(end.encode())].decode(errors="ignore") + end


def entry(database: str, suffix: str = "") -> str:
    """Return a database's name at PgBouncer, whose file cannot hold an apostrophe in a name."""
    return suffixed(database.replace("'", "_"), suffix)
