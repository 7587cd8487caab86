"""Test which accounts can administer a pooler's console and which can only read it.

Accounts that cannot log in at all are tested in tests/security/test_passwords.py.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import psycopg
import pytest
from psycopg import ClientCursor

from citadelle.model.topology import Topology
from tests.pgbouncer.conftest import Connect
from tests.probes import postgres

CONSOLE = "pgbouncer"
# These commands name a database that does not exist, so they are harmless if accepted.
ORDERS = ("PAUSE nope", "KILL nope", "DISABLE nope", "RECONNECT nope", "RESUME nope")

Say = Callable[[str, str], list[tuple[Any, ...]]]


@pytest.fixture
def open_console(topology: Topology, open_session: Connect, pooler: str) -> Connect:
    """A function that opens the console from the pooler's machine, as its administrator must."""
    place = postgres.reaching(topology.inside(pooler, "front"), topology.settings.pgbouncer_port)
    return partial(open_session, dbname=CONSOLE, host=pooler, **place)


@pytest.fixture
def run_command(open_console: Connect, credentials: Callable[[str], dict[str, str]]) -> Say:
    """A function that runs one console command as an account named in the settings."""

    def said(account: str, line: str) -> list[tuple[Any, ...]]:
        with open_console(cursor_factory=ClientCursor, **credentials(account)) as connection:
            return connection.execute(line).fetchall()

    return said


@pytest.mark.parametrize("account", ["pgbouncer_admin", "pgbouncer_stats"])
@pytest.mark.parametrize("line", ["SHOW POOLS", "SHOW STATS"])
def test_console_answers_its_readers(run_command: Say, account: str, line: str) -> None:
    assert run_command(account, line) != []


@pytest.mark.parametrize("order", ORDERS)
def test_statistics_account_gives_no_orders(run_command: Say, order: str) -> None:
    """Its password is given to monitoring tools, so it must not stop the applications."""
    with pytest.raises(psycopg.Error, match="admin access needed"):
        run_command("pgbouncer_stats", order)


@pytest.mark.parametrize("order", ORDERS)
def test_administrator_gives_orders(run_command: Say, order: str) -> None:
    """This shows that the refusals above depend only on the account."""
    with pytest.raises(psycopg.Error, match="no such database"):
        run_command("pgbouncer_admin", order)


def test_wrong_password_is_refused(
    open_console: Connect, credentials: Callable[[str], Any]
) -> None:
    login = credentials("pgbouncer_admin") | {"password": "wrong-password-of-20-chars"}
    with pytest.raises(psycopg.OperationalError, match="authentication failed"):
        open_console(**login)


def test_console_requires_tls(open_console: Connect, credentials: Callable[[str], Any]) -> None:
    with pytest.raises(psycopg.OperationalError, match="SSL required"):
        open_console(sslmode="disable", **credentials("pgbouncer_admin"))
