"""Test that the firewall rules of `invoke flows` close published ports that others leave open."""

from __future__ import annotations

import dataclasses

from citadelle.machines import firewall_rules, fitness
from citadelle.model.network.firewall import OpenPort
from citadelle.model.topology.inventory import Machine
from tests.machines._laboratory import Laboratory

PORT = 12379


def test_firewalld_rules_drop_unlisted_sources(lab: Laboratory, machines: list[Machine]) -> None:
    target, friend, stranger = machines[:3]
    listener = OpenPort(target, PORT, "etcd1", (friend, stranger), "mTLS")
    assert fitness.blocked_flows([listener], {target: {PORT}}) == []

    host = lab.hosts[target.name]
    host.sh(firewall_rules.firewalld([dataclasses.replace(listener, sources=(friend,))]))
    try:
        assert fitness.blocked_flows([listener], {target: {PORT}}) == [(stranger, listener)]
    finally:
        host.sh("rm /etc/firewalld/direct.xml; firewall-cmd --reload")
