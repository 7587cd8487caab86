"""Test that each machine admits only the traffic that the flow table gives for its nodes."""

from __future__ import annotations

import pytest

from citadelle.model.cluster import validated_topology
from citadelle.model.env import env_file
from citadelle.model.network.firewall import open_ports
from citadelle.model.topology import Topology, inventory
from tests.several import SEVERAL
from tests.unit import factory


@pytest.fixture(scope="module")
def three_machines() -> Topology:
    """Return a topology of three machines in two datacentres."""
    return validated_topology(env_file.parse(factory.env()), inventory.parse(SEVERAL))


def test_laboratory_is_open_to_applications_only() -> None:
    """All the other traffic stays inside the single machine."""
    found = open_ports(factory.topology())

    assert {entrance.sources for entrance in found} == {()}
    assert {entrance.port for entrance in found} == {e.port for e in factory.topology().endpoints}


def test_internal_port_admits_only_the_machines_that_use_it(three_machines: Topology) -> None:
    """An internal port admits only the other machines whose nodes use it."""
    s = three_machines.settings
    found = {e.port: e for e in open_ports(three_machines) if e.machine.name == "srv1"}

    for port in (s.etcd_client_port, s.etcd_peer_port, s.pg_port, s.patroni_rest_port):
        assert [machine.name for machine in found.pop(port).sources] == ["srv2", "srv3"]
    # srv2 has no load balancer, no backup repository and no monitoring node.
    measures = [s.etcd_metrics_port, s.pg_metrics_port, s.machine_metrics_port]
    measures += [s.haproxy_metrics_port, s.pgbouncer_metrics_port]
    for port in (s.gateway_port, s.backup_agent_port, *measures):
        assert [machine.name for machine in found.pop(port).sources] == ["srv3"]
    assert {entrance.sources for entrance in found.values()} == {()}  # applications
    assert {
        e.port for e in three_machines.endpoints if three_machines.machine(e.node).name == "srv1"
    } == set(found)


def test_collector_admits_each_postgresql_machine() -> None:
    """The syslog collector receives connections from each machine that has a PostgreSQL."""
    found = validated_topology(
        env_file.parse(factory.env(SYSLOG_ADDRESS="192.0.2.9")), inventory.parse(SEVERAL)
    )
    last = open_ports(found)[-1]

    assert (last.machine.address, last.port) == ("192.0.2.9", found.settings.syslog_port)
    assert [machine.name for machine in last.sources] == ["srv1", "srv2", "srv3"]
