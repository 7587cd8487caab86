"""Test that every log has a keeper on its own machine, and that few containers are added."""

from __future__ import annotations

from collections import defaultdict

import yaml

from citadelle.deploy import compose
from citadelle.model.env import env_file
from citadelle.model.network.firewall import open_ports
from citadelle.model.topology import Topology, inventory, kept_logs
from citadelle.model.topology.certificate_specs import certificates
from tests.several import ENTRIES, SEVERAL
from tests.unit import factory


def test_one_machine_needs_no_other_keeper() -> None:
    """Each log is kept in its own datacentre, so it survives the loss of the other one."""
    topology = factory.topology()
    remote = ["etcd3", "pg3", "pg3-gw", "haproxy2", "pgbouncer2"]

    assert topology.keepers == topology.pg
    assert [*kept_logs.sources(topology, "pg3")] == remote


def test_a_machine_without_postgresql_has_one_keeper() -> None:
    """The keeper gets a certificate, and its machine may reach the collector."""
    settings = env_file.parse(factory.env(SYSLOG_ADDRESS="192.0.2.9"))
    topology = Topology(settings, inventory.parse(SEVERAL + ENTRIES))
    machine = topology.machine("haproxy3")
    found = yaml.safe_load(compose.file(topology, defaultdict(str), machine))
    mounted = {mount.partition(":")[0] for mount in found["services"]["haproxy3-log"]["volumes"]}

    assert topology.services("haproxy3") == ("haproxy3", "haproxy3-log")
    assert mounted == {
        "conf-haproxy3-log",
        "journal-haproxy3",
        "spool-haproxy3",
        "spool-pgbouncer3",
    }
    assert mounted <= {*found["volumes"]}
    assert "haproxy3-log" in [one.container for one in certificates(topology)]
    assert machine in open_ports(topology)[-1].sources
