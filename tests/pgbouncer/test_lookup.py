"""Test that a client cannot influence PgBouncer's password lookup in PostgreSQL."""

from __future__ import annotations

import psycopg
import pytest

from tests.pgbouncer.conftest import Connect

# With this path, an application's own functions and operators would take precedence.
PATH = "-c search_path=evil,pg_catalog"


def test_lookup_is_named_in_full(configuration: dict[str, str]) -> None:
    """The lookup also runs in a database where no application can create objects."""
    assert " citadelle.pgbouncer_lookup($1)" in configuration["auth_query"]
    assert configuration["auth_dbname"] == "postgres"


def test_search_path_is_the_clients_own(open_session: Connect) -> None:
    """A client's search_path affects neither its authentication nor the other clients."""
    with open_session("pooled_session") as fresh:
        (default,) = fresh.execute("SHOW search_path").fetchone()
    assert "evil" not in default
    with pytest.raises(psycopg.OperationalError, match="SASL authentication failed"):
        open_session(options=PATH, password="wrong-password-of-20-chars")
    with open_session(options=PATH) as one, open_session() as other:
        shown = [c.execute("SHOW search_path").fetchone() for c in (one, other)]
    # Session mode keeps the client's own spelling, as PostgreSQL does.
    assert [path.replace(" ", "") for (path,) in shown] == [
        "evil,pg_catalog",
        default.replace(" ", ""),
    ]
