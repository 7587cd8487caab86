"""Patroni's REST API, whose /metrics also has those of the monitor (docker/monitor).

Installed in the place of Patroni's own module, kept beside it.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import patroni.logical
import patroni.shutdown  # noqa: F401  # ours, which only the daemon needs
from patroni.api_patroni import RestApiHandler, RestApiServer

__all__ = ["RestApiServer"]
METRICS = Path("/run/patroni/metrics")
_write = RestApiHandler.write_response


def _with_metrics(
    handler: RestApiHandler, status: int, body: str, *more: object, **named: object
) -> None:
    if handler.path == "/metrics":
        with suppress(FileNotFoundError):
            body += METRICS.read_text(encoding="utf-8")
    _write(handler, status, body, *more, **named)


RestApiHandler.write_response = _with_metrics
