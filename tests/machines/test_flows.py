"""The rules that `invoke flows` gives close published ports, which other rules leave open."""

from __future__ import annotations

import dataclasses

from citadelle.machines import matrix, reach
from citadelle.model.firewall import Entrance
from citadelle.model.located import Machine
from tests.machines._laboratory import Laboratory

PORT = 2379
DIRECT = "firewall-cmd --permanent --direct --add-rule ipv4 raw PREROUTING "


def test_firewalld(lab: Laboratory, machines: list[Machine]) -> None:
    """What firewalld hands on to iptables, by priority: who is not named is dropped."""
    target, friend, stranger = machines[:3]
    door = Entrance(target, PORT, "etcd1", (friend, stranger), "mTLS")
    assert reach.closed([door], {target: {PORT}}) == []

    rules = matrix.firewalld([dataclasses.replace(door, sources=(friend,))]).splitlines()
    direct = sorted(rule.removeprefix(DIRECT) for rule in rules if rule.startswith(DIRECT))
    for rule in direct:
        host = lab.hosts[target.name]
        done = host.run("iptables", "--table=raw", "-A", "PREROUTING", *rule.split()[1:])
        assert done.returncode == 0, done.stdout

    assert reach.closed([door], {target: {PORT}}) == [(stranger, door)]
    lab.hosts[target.name].run("iptables", "--table=raw", "--flush", "PREROUTING")
