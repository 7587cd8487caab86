"""Test that the network team's sheet, nftables and firewalld are given the same ports."""

from __future__ import annotations

from invoke import Context

from citadelle.commands import machines
from citadelle.machines import firewall_rules
from citadelle.model.cluster import Cluster, validated_topology
from citadelle.model.env import env_file
from citadelle.model.network.firewall import OpenPort
from citadelle.model.topology import inventory
from citadelle.model.topology.inventory import Machine
from tests.several import SEVERAL
from tests.unit import factory

SRV1, SRV2, SRV3 = (Machine(f"srv{n}", address=f"192.0.2.1{n}") for n in (1, 2, 3))
FOUND = [
    OpenPort(SRV1, 2379, "etcd1", (SRV2, SRV3), "mTLS"),
    OpenPort(SRV1, 2380, "etcd1", (SRV2,), "mTLS"),
    OpenPort(SRV1, 6432, "pgbouncer1", (), "TLS"),
    OpenPort(SRV2, 2380, "etcd2", (SRV1,), "mTLS"),
]
NFTABLES = """\
table inet citadelle_flux {}
delete table inet citadelle_flux
table inet citadelle_flux_prod-3fa1 {}
delete table inet citadelle_flux_prod-3fa1
table inet citadelle_flux_prod-3fa1 {
  chain entree {
    type filter hook prerouting priority -300; policy accept;
    fib daddr type != local accept
    # srv1
    ip daddr 192.0.2.11 tcp dport 2379 ip saddr { 192.0.2.12, 192.0.2.13 } accept
    ip daddr 192.0.2.11 tcp dport 2380 ip saddr { 192.0.2.12 } accept
    ip daddr 192.0.2.11 tcp dport { 2379, 2380 } drop
    # srv2
    ip daddr 192.0.2.12 tcp dport 2380 ip saddr { 192.0.2.11 } accept
    ip daddr 192.0.2.12 tcp dport { 2380 } drop
  }
}
"""
ADD = "firewall-cmd --permanent --direct --add-rule ipv4 raw PREROUTING"
FIREWALLD = f"""\
# srv1
{ADD} 0 -s 192.0.2.12 -d 192.0.2.11 -p tcp --dport 2379 -j ACCEPT
{ADD} 0 -s 192.0.2.13 -d 192.0.2.11 -p tcp --dport 2379 -j ACCEPT
{ADD} 1 -d 192.0.2.11 -p tcp --dport 2379 -m addrtype --dst-type LOCAL -j DROP
{ADD} 0 -s 192.0.2.12 -d 192.0.2.11 -p tcp --dport 2380 -j ACCEPT
{ADD} 1 -d 192.0.2.11 -p tcp --dport 2380 -m addrtype --dst-type LOCAL -j DROP
# srv2
{ADD} 0 -s 192.0.2.11 -d 192.0.2.12 -p tcp --dport 2380 -j ACCEPT
{ADD} 1 -d 192.0.2.12 -p tcp --dport 2380 -m addrtype --dst-type LOCAL -j DROP
firewall-cmd --reload
"""


def test_csv_has_one_row_per_rule() -> None:
    """The sheet has one row for each rule that a firewall needs."""
    assert firewall_rules.as_csv(FOUND).splitlines()[1:] == [
        "srv1;192.0.2.11;2379;srv2 (192.0.2.12);etcd1;mTLS",
        "srv1;192.0.2.11;2379;srv3 (192.0.2.13);etcd1;mTLS",
        "srv1;192.0.2.11;2380;srv2 (192.0.2.12);etcd1;mTLS",
        "srv1;192.0.2.11;6432;applications;pgbouncer1;TLS",
        "srv2;192.0.2.12;2380;srv1 (192.0.2.11);etcd2;mTLS",
    ]


def test_nftables_rules_match_the_expected_text() -> None:
    """Internal ports admit only the listed machines, and application ports stay open."""
    assert firewall_rules.nftables(FOUND, "prod-3fa1") == NFTABLES


def test_firewalld_rules_match_the_expected_text() -> None:
    assert firewall_rules.firewalld(FOUND) == FIREWALLD


def test_command_gives_no_rule_for_a_server_of_the_site(monkeypatch, capsys):
    """Such a rule would shut the other clients of the collector out."""
    settings = env_file.parse(factory.env(SYSLOG_ADDRESS="192.0.2.25"))
    cluster = Cluster(validated_topology(settings, inventory.parse(SEVERAL)), factory.NOWHERE)
    monkeypatch.setattr(machines, "current_cluster", lambda: cluster)

    machines.flows(Context(), form="csv")
    assert "192.0.2.25" in capsys.readouterr().out
    machines.flows(Context(), form="nftables")
    rules = capsys.readouterr().out

    assert "192.0.2.25" not in rules
    assert rules.count("chain entree") == 1
    for machine in cluster.topology.machines:
        assert f"ip daddr {machine.address} tcp dport {{" in rules
