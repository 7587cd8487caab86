"""Test that a client cannot influence PgBouncer's password lookup in PostgreSQL."""

from __future__ import annotations

import psycopg
import pytest

from tests.pgbouncer.conftest import Connect

# Where an application could put a function and an operator of its own.
PATH = "-c search_path=evil,pg_catalog"


def test_lookup_is_named_in_full(configuration: dict[str, str]) -> None:
    """And in a database where no application creates: there is nothing to find on any path."""
    assert " citadelle.pgbouncer_lookup($1)" in configuration["auth_query"]
    assert configuration["auth_dbname"] == "postgres"


def test_search_path_is_the_clients_own(enter: Connect) -> None:
    """Who has one is let in by his password like everybody, and keeps it to himself."""
    with pytest.raises(psycopg.OperationalError, match="SASL authentication failed"):
        enter(options=PATH, password="wrong-password-of-20-chars")
    with enter(options=PATH) as one, enter() as other:
        shown = [c.execute("SHOW search_path").fetchone() for c in (one, other)]
    # Session mode keeps the client's own spelling, as PostgreSQL does.
    assert [path.replace(" ", "") for (path,) in shown] == ["evil,pg_catalog", '"$user",public']
