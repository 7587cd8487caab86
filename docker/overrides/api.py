"""Add the metrics of the monitor (docker/monitor) to Patroni's, and speed up its health checks.

Its health checks do not ask a replica for its timeline: while no leader is known, Patroni opens a
replication connection for each, on the very node that is about to be promoted.
They refuse reads on a replica that the monitor has found stale.
"""

from __future__ import annotations

import time
from contextlib import suppress
from contextvars import ContextVar
from http import HTTPStatus
from pathlib import Path

from failover.others import touched_within
from patroni.api import RestApiHandler
from patroni.dcs import AbstractDCS
from patroni.postgresql import Postgresql

from citadelle.shared import markers
from overrides import override, require, returning

METRICS = Path(markers.METRICS)
# Touched every second by docker/monitor/stale.py. Its lifetime outlasts an election in etcd.
STALE, STALE_SECONDS = Path(markers.STALE), 10
_checking = ContextVar("checking", default=False)
_replica_checks = returning.Checks()


def _write_response(
    handler: RestApiHandler, status: int, body: str, *args: object, **kwargs: object
) -> None:
    if handler.path == "/metrics":
        with suppress(FileNotFoundError):
            body += METRICS.read_text(encoding="utf-8")
    if handler.path == "/replica":
        known = _replica_checks.knows_lag(time.time(), handler.server.patroni.dcs.last_seen)
        status = status if known else HTTPStatus.SERVICE_UNAVAILABLE
        # Only the load balancers give a lag: the failover agent's check must not depend on this.
        if "lag" in handler.path_query and touched_within(STALE, STALE_SECONDS):
            # With a 503, which the gateway turns into 404, the replica would keep its sessions.
            status = HTTPStatus.GONE
    _patroni_write_response(handler, status, body, *args, **kwargs)


def _health_check(handler: RestApiHandler, *args: object, **kwargs: object) -> None:
    """Flag a health check; elections and /metrics use other methods and get a fresh timeline."""
    token = _checking.set(True)
    try:
        _patroni_get(handler, *args, **kwargs)
    finally:
        _checking.reset(token)


def _known_timeline(server: Postgresql, leader_timeline: int | None) -> object:
    if _checking.get() and leader_timeline is None:
        return None
    return _patroni_cached_timeline(server, leader_timeline)


_patroni_write_response = override(
    RestApiHandler, "write_response", "389146d63bed", _write_response
)
require(AbstractDCS, "last_seen")
_patroni_get = override(RestApiHandler, "do_GET", "277d0070dd8c", _health_check)
_patroni_cached_timeline = override(
    Postgresql, "replica_cached_timeline", "dcc1b224dcb2", _known_timeline
)
