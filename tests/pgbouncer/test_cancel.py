"""Test cancelling a statement through PgBouncer, which sends cancel requests only in clear text.

Its pod's packet filter stops that request, and docker/pod/cancels.py sends it on under TLS.
CANCEL_REQUESTS=strict is shown in tests/security/test_cancel.py.
"""

from __future__ import annotations

import pytest

from citadelle.model.topology import Topology
from tests.pgbouncer.conftest import Connect
from tests.probes import cancel


@pytest.mark.parametrize("service", ["pooled", "pooled_ro"])
@pytest.mark.parametrize("way", cancel.WAYS)
def test_statement_is_cancelled(
    open_session: Connect, topology: Topology, service: str, way: str
) -> None:
    """The request reaches the node that has the session, and spares the next statement."""
    if (way, topology.settings.cancel_requests) == ("clear", "strict"):
        pytest.skip("CANCEL_REQUESTS=strict")
    with open_session(service) as session:
        assert cancel.outcome(session, cancel.WAYS[way]) == cancel.CANCELLED
        assert session.execute("SELECT 1 FROM pg_sleep(0.5)").fetchone() == (1,)


@pytest.mark.lengthy
def test_another_key_cancels_nothing(open_session: Connect, topology: Topology) -> None:
    """PgBouncer gives its clients its own cancel keys, and forwards no request with another."""
    if topology.settings.cancel_requests == "strict":
        pytest.skip("CANCEL_REQUESTS=strict")
    with open_session() as session:
        assert cancel.outcome(session, cancel.guess) == cancel.FINISHED
