"""Test Patroni's own REST listener, on loopback behind the guard."""

from __future__ import annotations

import pytest

from citadelle.model.topology import Topology
from tests.probes.containers import Containers
from tests.target import PG

CURL = "curl --silent --max-time 3 --cacert /etc/citadelle/tls/ca-rest.crt"
KEYS = "--cert /etc/citadelle/tls/rest-client.crt --key /etc/citadelle/tls/rest-client.key"
# curl's exit codes when the peer ends TLS while it sends or receives.
TLS_ENDED = (55, 56)


@pytest.mark.parametrize("node", PG)
def test_loopback_takes_the_node_s_certificate(
    container: Containers, topology: Topology, node: str
) -> None:
    """This shows that the refusal below comes from the missing certificate."""
    port = topology.settings.patroni_rest_port
    assert container(node).run(f"{CURL} {KEYS} https://localhost:{port}/health").rc == 0


@pytest.mark.parametrize("node", PG)
def test_loopback_refuses_without_certificate(
    container: Containers, topology: Topology, node: str
) -> None:
    """A process inside the pod, such as a compromised gateway, still needs a certificate."""
    port = topology.settings.patroni_rest_port
    assert container(node).run(f"{CURL} https://localhost:{port}/health").rc in TLS_ENDED
