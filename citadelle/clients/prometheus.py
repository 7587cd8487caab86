"""Query the cluster's Prometheus over HTTPS, with the password of its web interface."""

from __future__ import annotations

import itertools
import time
from datetime import datetime
from typing import Any

import httpx

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import https
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Endpoint

# This is the resolution of the query for fired alerts.
STEP_SECONDS = 1
# Prometheus has the lowest CPU weight and checks passwords with bcrypt, so a busy server slows it.
ANSWER_SECONDS = 15
# At startup, Prometheus replays its write-ahead log before it accepts queries.
START_SECONDS, POLL_SECONDS = 120, 0.1
# The heartbeat, which always fires, has no severity.
FIRING = 'ALERTS{alertstate="firing", gravite!="aucune"}'


class Prometheus:
    """A client of the web interface and HTTP API of one node, or of the first that answers."""

    def __init__(self, cluster: Cluster, password: str | None = None, node: str = "") -> None:
        s, self.topology = cluster.settings, cluster.topology
        monitors = self.topology.present(self.topology.watch) or self.topology.watch
        self._nodes = [node] if node else list(monitors)
        self.tls = https.context(cluster.home, "admin", None)
        self.auth = s.watch_user, password or s.watch_password.reveal()

    @property
    def node(self) -> str:
        """The node that the next request goes to first."""
        return self._nodes[0]

    @property
    def point(self) -> Endpoint:
        """That node's published address."""
        return self.topology.endpoint("watch", self.node)

    def ask(self, path: str, method: str = "GET") -> httpx.Response:
        """Send one request. Raise CitadelleError if no node answers."""
        failures = []
        for _ in self._nodes:
            host, port = self.point.host, self.point.port
            try:
                return https.request(
                    self.tls,
                    method,
                    host,
                    port,
                    path,
                    server_name=self.node,
                    auth=self.auth,
                    seconds=ANSWER_SECONDS,
                )
            except httpx.HTTPError as error:
                failures.append(f"{self.node} ne répond pas ({error})")
                self._nodes = [*self._nodes[1:], self.node]
        raise CitadelleError(f"{', '.join(failures)} : voir « invoke status ».")

    def wait_ready(self) -> None:
        """Wait until a Prometheus that has just started accepts queries."""
        wait_until(
            lambda: "démarre" if self.ask("/api/v1/status/runtimeinfo").is_error else None,
            self.node,
            START_SECONDS,
            f"« invoke logs --node {self.node} » dit pourquoi.",
            poll=POLL_SECONDS,
        )

    def fired(self, since: datetime) -> dict[str, float]:
        """Return the alerts that began to fire after ``since``, each with its delay in seconds.

        Alerts that were already firing are left out.
        """
        window = {"start": since.timestamp(), "end": time.time(), "step": STEP_SECONDS}
        asked = httpx.QueryParams(query=FIRING, **window)
        found: dict[str, float] = {}
        for row in self._read(f"query_range?{asked}"):
            moments = [since.timestamp(), *(moment for moment, _ in row["values"])]
            pairs = itertools.pairwise(moments)
            begun = next((b - moments[0] for a, b in pairs if b - a > STEP_SECONDS), None)
            if begun is not None:
                name = row["metric"]["alertname"]
                found[name] = min(begun, found.get(name, begun))
        return dict(sorted(found.items(), key=lambda item: item[1]))

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Run an instant query and return the labels and the value of each series."""
        found = self._read(f"query?{httpx.QueryParams(query=expression)}")
        return [row["metric"] | {"value": float(row["value"][1])} for row in found]

    def _read(self, path: str) -> list[dict[str, Any]]:
        """Return the result rows of an API call, or raise CitadelleError on an HTTP error."""
        answer = self.ask(f"/api/v1/{path}")
        if answer.is_error:
            advice = "« invoke up », puis un instant"
            raise CitadelleError(f"{self.node} répond {answer.status_code} : {advice}.")
        found: list[dict[str, Any]] = answer.json()["data"]["result"]
        return found
