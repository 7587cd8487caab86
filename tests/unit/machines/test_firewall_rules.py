"""Test that the network team's sheet, nftables and firewalld are given the same ports."""

from __future__ import annotations

from citadelle.machines import firewall_rules
from citadelle.model.network.firewall import OpenPort
from citadelle.model.topology.inventory import Machine

SRV1, SRV2, SRV3 = (Machine(f"srv{n}", address=f"192.0.2.1{n}") for n in (1, 2, 3))
FOUND = [
    OpenPort(SRV1, 2379, "etcd1", (SRV2, SRV3), "mTLS"),
    OpenPort(SRV1, 2380, "etcd1", (SRV2,), "mTLS"),
    OpenPort(SRV1, 6432, "pgbouncer1", (), "TLS"),
]
NFTABLES = """\
# srv1
table inet citadelle_flux {}
delete table inet citadelle_flux
table inet citadelle_flux_prod-3fa1 {}
delete table inet citadelle_flux_prod-3fa1
table inet citadelle_flux_prod-3fa1 {
  chain entree {
    type filter hook prerouting priority -300; policy accept;
    ip daddr 192.0.2.11 tcp dport 2379 ip saddr { 192.0.2.12, 192.0.2.13 } accept
    ip daddr 192.0.2.11 tcp dport 2380 ip saddr { 192.0.2.12 } accept
    ip daddr 192.0.2.11 tcp dport { 2379, 2380 } drop
  }
}
"""
ADD = "firewall-cmd --permanent --direct --add-rule ipv4 raw PREROUTING"
FIREWALLD = f"""\
# srv1
{ADD} 0 -s 192.0.2.12 -d 192.0.2.11 -p tcp --dport 2379 -j ACCEPT
{ADD} 0 -s 192.0.2.13 -d 192.0.2.11 -p tcp --dport 2379 -j ACCEPT
{ADD} 1 -d 192.0.2.11 -p tcp --dport 2379 -j DROP
{ADD} 0 -s 192.0.2.12 -d 192.0.2.11 -p tcp --dport 2380 -j ACCEPT
{ADD} 1 -d 192.0.2.11 -p tcp --dport 2380 -j DROP
firewall-cmd --reload
"""


def test_csv_has_one_row_per_rule() -> None:
    """The sheet has one row for each rule that a firewall needs."""
    assert firewall_rules.as_csv(FOUND).splitlines()[1:] == [
        "srv1;192.0.2.11;2379;srv2 (192.0.2.12);etcd1;mTLS",
        "srv1;192.0.2.11;2379;srv3 (192.0.2.13);etcd1;mTLS",
        "srv1;192.0.2.11;2380;srv2 (192.0.2.12);etcd1;mTLS",
        "srv1;192.0.2.11;6432;applications;pgbouncer1;TLS",
    ]


def test_nftables_rules_match_the_expected_text() -> None:
    """Internal ports admit only the listed machines, and application ports stay open."""
    assert firewall_rules.nftables(FOUND, "prod-3fa1") == NFTABLES


def test_firewalld_rules_match_the_expected_text() -> None:
    assert firewall_rules.firewalld(FOUND) == FIREWALLD
