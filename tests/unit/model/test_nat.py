"""Test the address translation in a pod's packet filter when nodes are on several machines."""

from __future__ import annotations

from citadelle.model.network import nat
from citadelle.model.topology import Topology, inventory
from tests.several import SEVERAL
from tests.unit import factory

SPREAD = Topology(factory.topology().settings, inventory.parse(SEVERAL))
HERE, THERE = SPREAD.machines[0].address, SPREAD.machines[1].address


def test_single_machine_has_no_nat_rules() -> None:
    """On a single machine, all the nodes share the same networks."""
    assert nat.rules(factory.topology(), "pg1") is None


def test_remote_node_is_reached_at_its_machine_address() -> None:
    """A remote node is reached at its machine's address, and a local one at its own."""
    links = nat.rules(SPREAD, "pg1")
    assert links
    found = {str(node): str(machine) for node, machine in links.nodes.items()}

    assert found[str(SPREAD.address("etcd2", "dcs"))] == THERE
    assert found[str(SPREAD.address("pg2", "pg"))] == THERE
    assert str(SPREAD.address("etcd1", "dcs")) not in found
    assert SPREAD.settings.etcd_peer_port not in links.ways


def test_source_maps_to_a_node_only_when_unambiguous() -> None:
    """A source machine maps back to a node only on ports that one kind of node uses."""
    links = nat.rules(SPREAD, "pg2")
    assert links
    found = {entry.port: entry.names for entry in links.entries}
    s = SPREAD.settings

    assert {str(k): v for k, v in found[s.pg_port].items()}[HERE] == SPREAD.address("pg1", "pg")
    assert not found[s.patroni_rest_port]


def test_pooler_addresses_include_their_machines() -> None:
    """A local pooler appears with its own address, and a remote one with its machine's."""
    found = [str(address) for address in SPREAD.pooler_addresses()]

    assert str(SPREAD.address("pgbouncer1", "pool")) in found
    assert HERE in found
    assert THERE not in found
