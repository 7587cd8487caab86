"""Call Patroni's REST API with a chosen certificate of the ``rest`` plane."""

from __future__ import annotations

import httpx

from citadelle.clients import https as clients_https
from citadelle.model.cluster import Cluster
from tests.probes import https

# These words are in the 403 page of the gateway's HAProxy, and never in Patroni's.
GUARD = "administrative rules"


def ask(
    cluster: Cluster,
    certificate: str,
    order: str,
    *,
    node: str = "",
    body: object = None,
    auth: tuple[str, str] | None = None,
    seconds: float = https.SECONDS,
) -> httpx.Response:
    """Send a request such as ``POST /path`` to a node's gateway, by default the first."""
    node = node or cluster.pg[0]
    method, path = order.split()
    return https.request(
        clients_https.context(cluster.home, "rest", certificate),
        method,
        cluster.topology.inside(node, "pg"),
        cluster.settings.patroni_rest_port,
        path,
        server_name=node,
        body=body,
        auth=auth,
        seconds=seconds,
    )


def denied(answer: httpx.Response) -> bool:
    """Tell whether the response is a 403 from the gateway rather than from Patroni."""
    return answer.status_code == httpx.codes.FORBIDDEN and GUARD in answer.text
