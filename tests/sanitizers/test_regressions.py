"""Replay, in its shortest form, each fault that was found in the library."""

import pytest

from tests.probes.wire_client import SYNC, message, parse
from tests.sanitizers._generator import (
    CREATE_JOINING_DOMAIN,
    JOIN_SESSIONS,
    JOIN_TRANSACTIONS,
    query,
)
from tests.sanitizers._server import Session

JOINS = {"transactions": JOIN_TRANSACTIONS, "sessions": JOIN_SESSIONS}


def test_a_client_that_joins_a_pool_within_a_parse_is_still_served(server):
    """The library read the last message before it had seen one, and PostgreSQL restarted."""
    joining = parse("", "SELECT '{citadelle.transaction_pool}'::pg_temp.joining[]")
    writes = [query(CREATE_JOINING_DOMAIN), joining, SYNC]
    replies = server.play(Session([*writes, query(b"SHOW citadelle.transaction_pool")]))
    assert (b"1", b"") in replies
    assert (b"D", b"\0\1\0\0\0\2on") in replies


@pytest.mark.parametrize("join", JOINS.values(), ids=JOINS)
def test_a_search_path_that_cannot_be_reported_ends_the_session(server, join):
    """PostgreSQL tried again without end, and sent and logged an error each time."""
    euro_sign = rb'SET search_path = U&"\20AC"'
    writes = [query(join), query(b"SET client_encoding = LATIN1"), query(euro_sign)]
    _, last = server.play(Session(writes), seconds=5)[-1]
    assert b"SFATAL\0" in last
    assert b'has no equivalent in encoding "LATIN1"' in last


@pytest.mark.parametrize("join", JOINS.values(), ids=JOINS)
def test_two_errors_before_one_ready_for_query_do_not_end_the_session(server, join):
    """A failed Parse and a malformed Sync must not be taken for that loop."""
    writes = [query(join), parse("", "SELECT wrong"), message(b"S", b"x"), query(b"SELECT 1/0")]
    replies = server.play(Session([*writes, query(b"SELECT 1")]))
    assert [kind for kind, _ in replies].count(b"E") == 3
    assert replies[-2:] == [(b"C", b"SELECT 1\0"), (b"Z", b"I")]
