"""Test that direct connections over the per-address limit are refused, with an explanation."""

from __future__ import annotations

import contextlib
import socket
from datetime import UTC, datetime

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.clients.haproxy import REFUSED_ADDRESS
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from tests.probes import cancel, frontends, logs, postgres
from tests.target import HAPROXY

# The short verification often runs beside the operator's cluster. With two clusters on two cores,
# these bursts can keep Patroni from answering for long enough to cause a failover.
pytestmark = [
    pytest.mark.ci,
    pytest.mark.disposable(reason="They take every connection of this address."),
]

# PostgreSQL answers one connection in milliseconds, but many at once take longer.
ANSWER_SECONDS = 20.0
# HAProxy counts a closed session until its PostgreSQL process has exited.
FREED_SECONDS = 20.0
BALANCER = HAPROXY[-1]


def _remaining_sessions(cluster: Cluster) -> str | None:
    """Describe the direct sessions that HAProxy still counts, or return None."""
    left = frontends.total(cluster.topology, BALANCER, "scur", "rw", "ro")
    return f"{left} sessions" if left else None


def _answers(cluster: Cluster, stack: contextlib.ExitStack, count: int) -> list[bytes]:
    """Open connections that request TLS, keep them open, and return each answer's first byte.

    A connection that was closed or reset gives an empty answer.
    """
    point = cluster.topology.endpoint("rw", BALANCER)
    clients = [socket.create_connection((point.host, point.port)) for _ in range(count)]
    answers = []
    for client in clients:
        stack.enter_context(client).settimeout(ANSWER_SECONDS)
        client.sendall(postgres.SSL_REQUEST)
    for client in clients:
        try:
            answers.append(client.recv(1))
        except ConnectionError:
            answers.append(b"")
    return sorted(answers)


def test_refusal_is_explained(cluster: Cluster) -> None:
    """The reason appears in `invoke status`, and in HAProxy's log with the client's address."""
    wait_until(lambda: _remaining_sessions(cluster), "Places rendues", FREED_SECONDS, poll=0.05)
    most, start = cluster.topology.direct_per_address, datetime.now(UTC)
    with contextlib.ExitStack() as stack:
        assert _answers(cluster, stack, most + 1) == [b"", *[b"S"] * most]

    address = str(cluster.topology.gateway_address("front"))
    logs.wait(cluster.topology, [BALANCER], start, REFUSED_ADDRESS, address)
    told = [line for line in status.observe(cluster).warnings() if line.startswith(BALANCER)]
    assert len(told) == 1
    assert REFUSED_ADDRESS in told[0]


def test_full_application_still_cancels(cluster: Cluster) -> None:
    """An application at its connection limit may need to cancel a statement to recover."""
    if cluster.settings.cancel_requests == "strict":
        pytest.skip("CANCEL_REQUESTS=strict")
    point = cluster.topology.endpoint("rw", BALANCER)
    place = {"host": point.host, "port": point.port}
    parameters = connect.parameters(cluster, "rw") | place
    with contextlib.ExitStack() as stack:
        session = stack.enter_context(psycopg.connect(**parameters, autocommit=True))
        answers = _answers(cluster, stack, cluster.topology.direct_per_address)
        assert answers[0] == b""
        assert cancel.outcome(session, cancel.WAYS["clear"]) == cancel.CANCELLED
