"""Test that startup parameters are applied like SET, or refused with an error."""

from __future__ import annotations

import psycopg
import pytest

from tests.pgbouncer.conftest import Connect

SERVICES = ("pooled", "pooled_session")
HONOURED = {
    "TimeZone": "Asia/Tokyo",
    "IntervalStyle": "iso_8601",
    "default_transaction_read_only": "on",
    "client_min_messages": "warning",
    "default_transaction_isolation": "serializable",
    "idle_in_transaction_session_timeout": "7s",
    "jit": "off",
    "lock_timeout": "7s",
    "search_path": "clinic",
    "statement_timeout": "7s",
}
# A pool's other transactions, between two of one client.
TURNS = 3


@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize("name", HONOURED)
def test_setting_is_honoured(enter: Connect, service: str, name: str) -> None:
    """In every transaction of this client, and in no other's."""
    show = f"SHOW {name}".encode()
    with enter(service, options=f"-c {name}={HONOURED[name]}") as one, enter(service) as other:
        for _ in range(TURNS):
            assert one.execute(show).fetchone() == (HONOURED[name],)
            assert other.execute(show).fetchone() != (HONOURED[name],)


@pytest.mark.parametrize("name", HONOURED)
def test_setting_may_come_later(enter: Connect, name: str) -> None:
    """By SET outside of a transaction, as on a connection of one's own."""
    show = f"SHOW {name}".encode()
    with enter() as one, enter() as other:
        one.execute(f"SET {name} = {HONOURED[name]!r}".encode())
        for _ in range(TURNS):
            assert one.execute(show).fetchone() != other.execute(show).fetchone()


@pytest.mark.parametrize("service", SERVICES)
def test_setting_that_cannot_be_kept_is_refused(enter: Connect, service: str) -> None:
    """One that is accepted and not applied would be a trap; the documentation has this message."""
    refusal = "unsupported startup parameter in options: work_mem"
    with pytest.raises(psycopg.OperationalError, match=refusal):
        enter(service, options="-c work_mem=64MB")


def test_setting_without_effect_is_ignored(enter: Connect) -> None:
    """JDBC sends it."""
    with enter(options="-c extra_float_digits=2") as connection:
        assert connection.execute("SELECT 1").fetchone() == (1,)
