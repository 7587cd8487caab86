"""Find the address at which the published ports see the machine that runs the tests."""

from __future__ import annotations

import functools
import re
import secrets
from datetime import UTC, datetime

from citadelle.model.cluster import Cluster
from tests.probes import admin, logs

SOURCE = re.compile(r"(\d+\.\d+\.\d+\.\d+):\d+ ")


def address(cluster: Cluster, node: str) -> str:
    """Return the address for a load balancer, or for the one that is nearest to a pooler."""
    topology = cluster.topology
    balancer = node if node in topology.haproxy else topology.balancers_of(node)[0]
    if topology.only_from:
        return str(topology.gateway_address("front"))
    return _logged(cluster, balancer)


@functools.cache
def _logged(cluster: Cluster, balancer: str) -> str:
    """Read it in the log of the load balancer's page, since a VPN or a NAT may have changed it."""
    path, since = f"/{secrets.token_hex(8)}", datetime.now(UTC)
    admin.ask(cluster, balancer, path=path)
    found = SOURCE.search(logs.wait(cluster.topology, [balancer], since, path))
    assert found
    return found[1]
