"""Query the cluster's Prometheus over HTTPS, with the password of its web interface."""

from __future__ import annotations

import itertools
import time
from datetime import datetime
from typing import Any

import httpx

from citadelle.base.errors import CitadelleError
from citadelle.clients import https
from citadelle.model.cluster import Cluster

# This is the resolution of the query for fired alerts.
STEP_SECONDS = 1


class Prometheus:
    """A client of Prometheus's web interface and HTTP API."""

    def __init__(self, cluster: Cluster, password: str | None = None) -> None:
        s = cluster.settings
        self.node = cluster.topology.watch[0]
        self.point = cluster.topology.endpoint("watch", self.node)
        self.tls = https.context(cluster.home, "admin", None)
        self.auth = s.watch_user, password or s.watch_password.reveal()

    def ask(self, path: str, method: str = "GET") -> httpx.Response:
        """Send one request. Raise CitadelleError if there is no answer."""
        host, port = self.point.host, self.point.port
        try:
            return https.request(
                self.tls, method, host, port, path, server_name=self.node, auth=self.auth
            )
        except httpx.HTTPError as error:
            raise CitadelleError(
                f"{self.node} ne répond pas ({error}) : voir « invoke status »."
            ) from None

    def fired(self, since: datetime) -> dict[str, float]:
        """Return the alerts that began to fire after ``since``, each with its delay in seconds.

        Alerts that were already firing are left out.
        """
        window = {"start": since.timestamp(), "end": time.time(), "step": STEP_SECONDS}
        asked = httpx.QueryParams(query='ALERTS{alertstate="firing"}', **window)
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
