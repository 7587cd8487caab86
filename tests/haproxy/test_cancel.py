"""Test that statements can be cancelled through ports 5000 and 5001, as on plain PostgreSQL.

CANCEL_REQUESTS=strict is shown in tests/security/test_cancel.py.
"""

from __future__ import annotations

import pytest

from citadelle.model.topology import Topology
from tests.haproxy.conftest import Connect
from tests.probes import cancel


@pytest.fixture(autouse=True)
def lenient(topology: Topology) -> None:
    """Most of these requests come in clear, which .env may refuse."""
    if topology.settings.cancel_requests == "strict":
        pytest.skip("CANCEL_REQUESTS=strict")


def test_statement_is_cancelled(enter: Connect) -> None:
    """Ctrl-C in psql, a driver's time-out; by 5001 on whichever replica has the session."""
    with enter() as first, enter() as second:
        found = [cancel.outcome(session, cancel.WAYS["clear"]) for session in (first, second)]
    assert found == [cancel.CANCELLED] * 2


@pytest.mark.parametrize("service", ["rw"])
def test_statement_is_cancelled_under_tls(enter: Connect) -> None:
    """What libpq 17 can do: HAProxy sees no key, and PostgreSQL ends that TLS too."""
    with enter() as session:
        assert cancel.outcome(session, cancel.WAYS["tls"]) == cancel.CANCELLED


@pytest.mark.lengthy
def test_another_key_cancels_nothing(enter: Connect) -> None:
    """Numbers of sessions are no secret (pg_stat_activity); their keys are."""
    with enter() as session:
        assert cancel.outcome(session, cancel.guess) == cancel.FINISHED
