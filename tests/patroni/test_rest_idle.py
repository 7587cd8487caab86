"""Test that the REST guard (8008) closes idle connections and is not blocked by them."""

from __future__ import annotations

import time
from contextlib import ExitStack

import httpx
import pytest

from citadelle.clients import https
from citadelle.model.cluster import Cluster
from tests.probes import rest
from tests.target import HAPROXY, PG

NODE = PG[0]
# The guard closes an unfinished handshake or request after 5 s, and the rest is a margin. Its next
# timeout (`timeout client`) is 30 s, so it cannot make the test pass.
CUT_SECONDS = 8.0
# Five idle connections freeze Patroni's REST server when nothing guards it (patroni#3705).
IDLE = 30
# This is less than the 5 s after which the guard closes them, which would end any freeze.
FREE_SECONDS = 4.0


@pytest.mark.parametrize("handshaken", [False, True])
@pytest.mark.lengthy
def test_idle_connection_is_cut(cluster: Cluster, handshaken: bool) -> None:
    """A silent peer must not keep its connection, either before or after the TLS handshake."""
    address = (cluster.topology.inside(NODE, "pg"), cluster.settings.patroni_rest_port)
    with ExitStack() as stack:
        connection = stack.enter_context(https.connection(*address, CUT_SECONDS))
        if handshaken:
            tls = https.context(cluster.home, "rest", "operator")
            connection = stack.enter_context(tls.wrap_socket(connection, server_hostname=NODE))
        connection.settimeout(CUT_SECONDS)
        start = time.monotonic()
        while connection.recv(4096):  # a 408 may come first
            pass
    assert time.monotonic() - start < CUT_SECONDS


def test_idle_connections_freeze_nothing(cluster: Cluster) -> None:
    """Anyone on the network could otherwise stop all health checks, hence all writes."""
    address = (cluster.topology.inside(NODE, "pg"), cluster.settings.patroni_rest_port)
    with ExitStack() as stack:
        for _ in range(IDLE):
            stack.enter_context(https.connection(*address, CUT_SECONDS))
        certificate, order = HAPROXY[0], "GET /health"
        answer = rest.ask(cluster, certificate, order, node=NODE, seconds=FREE_SECONDS)
    assert answer.status_code == httpx.codes.OK
