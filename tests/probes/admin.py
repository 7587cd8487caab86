"""Request HAProxy's administration page or the monitoring page, verifying the node's name."""

from __future__ import annotations

import httpx

from citadelle.model.cluster import Cluster
from tests.probes import https, tls

LISTENER = tls.named("admin")


def ask(
    cluster: Cluster,
    balancer: str,
    method: str = "GET",
    *,
    auth: tuple[str, str] | None = None,
    page: str = "admin",
    path: str = "/",
) -> httpx.Response:
    """Send one request to the page, on its published port."""
    point, context = (
        cluster.topology.endpoint(page, balancer),
        tls.context(cluster.home, LISTENER.server_plane),
    )
    return https.request(
        context, method, point.host, point.port, path, server_name=balancer, auth=auth
    )
