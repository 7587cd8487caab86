"""Test what listens in the load balancers and the pods, and how the networks isolate them.

Published ports and network settings are tested in tests/security/test_containers.py.
"""

from __future__ import annotations

import pytest

from citadelle.model.topology import Topology
from tests.probes import kernel, network
from tests.probes.containers import Containers
from tests.target import ETCD, GATEWAYS, HAPROXY, PG


def test_load_balancer_listens_only_where_intended(
    container: Containers, topology: Topology, balancer: str
) -> None:
    """HAProxy listens on the networks of applications and PgBouncer, never on that of the pods."""
    s = topology.settings
    pool, front = (str(topology.address(balancer, n)) for n in ("pool", "front"))
    services = {(a, p) for a in (pool, front) for p in (s.haproxy_rw_port, s.haproxy_ro_port)}
    wanted = services | {(front, s.haproxy_admin_port), (front, s.haproxy_metrics_port)}
    assert kernel.listeners(container(balancer)) == wanted


@pytest.mark.parametrize("pod", PG)
def test_pod_listens_only_where_intended(
    container: Containers, topology: Topology, pod: str
) -> None:
    """A pod listens on loopback and on the `pg` network, never on the `dcs` network."""
    s, address = topology.settings, str(topology.address(pod, "pg"))
    inner = {("127.0.0.1", s.pg_port), ("127.0.0.1", s.patroni_rest_port)}
    ports = {s.pg_port, s.patroni_rest_port, s.gateway_port}
    if topology.backup:
        ports.add(s.backup_agent_port)
    if topology.watch:
        ports |= {s.pg_metrics_port, s.machine_metrics_port}
    assert kernel.listeners(container(f"{pod}-gw")) == inner | {(address, p) for p in ports}


@pytest.mark.parametrize("name", [*HAPROXY, *GATEWAYS])
def test_nothing_listens_in_ipv6(container: Containers, name: str) -> None:
    """An IPv6 listener would escape the checks above, which read only IPv4."""
    assert kernel.ipv6_sockets(container(name)) == ""


@pytest.mark.lengthy
def test_load_balancer_reaches_the_pods_alone(topology: Topology, balancer: str) -> None:
    """HAProxy faces the applications, so it must not reach etcd, which controls the cluster."""
    ports = (topology.settings.patroni_rest_port, topology.settings.gateway_port)
    pods = {(str(topology.seen(node, "pg", balancer)), port) for node in PG for port in ports}
    etcd = network.listeners(topology, "etcd")
    published = {place for place in etcd if place[0] in {m.address for m in topology.machines}}

    assert network.reached(topology, balancer, (etcd - published) | pods) == pods
    if published and network.reached(topology, balancer, published):
        pytest.xfail("limite connue : sur plusieurs machines, rien ne filtre la sortie de HAProxy")


@pytest.mark.parametrize("pod", PG)
@pytest.mark.lengthy
def test_pod_does_not_reach_the_entrances(topology: Topology, pod: str) -> None:
    """A compromised pod reaches etcd, which it needs, and none of the applications' listeners."""
    s = topology.settings
    dcs = {(str(topology.address(node, "dcs")), s.etcd_client_port) for node in ETCD}
    assert network.reached(topology, f"{pod}-gw", network.entrances(topology) | dcs) == dcs
