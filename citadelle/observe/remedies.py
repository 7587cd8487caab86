"""Write a remedy's SQL as a command that the operator can copy into a shell."""

from __future__ import annotations

from collections.abc import Iterable

from citadelle.model.parsing.quoting import shell_word


def as_superuser(sql: str, database: str = "postgres") -> str:
    """Return the command for SQL that runs no application code with the session's rights."""
    base = "" if database == "postgres" else f" --base {shell_word(database)}"
    return f"« invoke psql --path superuser{base} --command {shell_word(sql)} »"


def as_owner(sql: str, database: str, *, declared: bool) -> str:
    """Return the command for any other SQL; `invoke psql` only knows a declared owner."""
    if not declared:
        return f"« {sql} », sous le rôle du propriétaire"
    return f"« invoke psql --base {shell_word(database)} --command {shell_word(sql)} »"


def terminate(pids: Iterable[int]) -> str:
    """Return the command that ends these sessions of the primary."""
    return as_superuser("SELECT " + ", ".join(f"pg_terminate_backend({pid})" for pid in pids))


def cancel(pids: Iterable[int]) -> str:
    """Return the command that cancels the statements of these sessions, which stay open."""
    return as_superuser("SELECT " + ", ".join(f"pg_cancel_backend({pid})" for pid in pids))
