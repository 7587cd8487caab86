"""Test that statements can be cancelled through ports 5000 and 5001, as on plain PostgreSQL.

CANCEL_REQUESTS=strict is shown in tests/security/test_cancel.py.
"""

from __future__ import annotations

import pytest

from citadelle.model.topology import Topology
from tests.haproxy.conftest import Connect
from tests.probes import cancel


@pytest.fixture(autouse=True)
def skip_if_strict(topology: Topology) -> None:
    """Skip the test if .env refuses clear-text cancel requests, which most of these use."""
    if topology.settings.cancel_requests == "strict":
        pytest.skip("CANCEL_REQUESTS=strict")


def test_statement_is_cancelled(open_session: Connect) -> None:
    """Through port 5001, the request must reach whichever replica has the session."""
    with open_session() as first, open_session() as second:
        found = [cancel.outcome(session, cancel.WAYS["clear"]) for session in (first, second)]
    assert found == [cancel.CANCELLED] * 2


@pytest.mark.parametrize("service", ["rw"])
def test_statement_is_cancelled_under_tls(open_session: Connect) -> None:
    """When libpq 17 cancels over TLS, HAProxy does not see the key."""
    with open_session() as session:
        assert cancel.outcome(session, cancel.WAYS["tls"]) == cancel.CANCELLED


@pytest.mark.lengthy
def test_another_key_cancels_nothing(open_session: Connect) -> None:
    """A session's PID is visible in pg_stat_activity, so only its key protects it."""
    with open_session() as session:
        assert cancel.outcome(session, cancel.guess) == cancel.FINISHED
