"""Test the validation of the virtual IP, which machines may hold it, and what else it changes."""

from __future__ import annotations

import os
import socket
import threading
from dataclasses import replace
from unittest import mock

import pytest
from vip import health, holder

from citadelle import pki
from citadelle.apply.plan import desired
from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.diff import plan
from citadelle.audit.controls.containers import vip_table_faults
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import render
from citadelle.machines import firewall_rules, vip
from citadelle.model.cluster import Cluster, validated_topology
from citadelle.model.env import env_file
from citadelle.model.network.firewall import open_ports_with_vip
from citadelle.model.topology import inventory
from citadelle.model.topology.certificate_specs import certificates
from citadelle.model.topology.roles import Role
from tests.several import SEVERAL
from tests.unit import factory
from tests.unit.apply._model import Model

ADDRESS = "198.18.0.100"


def topology(address=f"{ADDRESS}/24", machines=SEVERAL):
    """Return a topology of three servers, of which srv1 and srv3 accept clients."""
    return validated_topology(
        env_file.parse(factory.env(VIRTUAL_ADDRESS=address)), inventory.parse(machines)
    )


@pytest.mark.parametrize(
    ("address", "machines", "cause"),
    [
        (ADDRESS, SEVERAL, "une IPv4 et son masque"),
        ("pg.example.org/24", SEVERAL, "une IPv4 et son masque"),
        ("198.18.0.255/24", SEVERAL, "pas l'adresse d'un hôte"),
        ("198.18.0.100/32", SEVERAL, "pas l'adresse d'un hôte"),
        ("198.18.0.12/24", SEVERAL, "l'adresse de srv2"),
        ("198.19.0.100/24", SEVERAL, "hors du réseau des machines"),
        ("10.209.67.9/24", SEVERAL, "dans SUBNET"),
        (f"{ADDRESS}/24", SEVERAL.replace("0.13", "1.13"), r"deux machines .* : srv1\)"),
        (f"{ADDRESS}/24", factory.machines(), "demande plusieurs machines"),
    ],
)
def test_refused_from_the_files(address, machines, cause):
    with pytest.raises(CitadelleError, match=cause):
        topology(address, machines)


@pytest.mark.parametrize(
    ("addresses", "neighbour", "cause"),
    [
        ("inet {}/24", f"{ADDRESS} dev eth0 FAILED", None),
        ("inet {}/24", f"{ADDRESS} dev eth0 lladdr 02:00:00:00:00:09 FAILED", None),
        ("inet {}/24", f"{ADDRESS} dev eth0 lladdr 02:00:00:00:00:09 REACHABLE", "déjà prise"),
        ("inet {}/27", "", "le réseau de srv1 est 198.18.0.0/27"),
        (f"inet {{}}/24\n3: eth1 inet {ADDRESS}/32", "", "déjà une adresse de srv1"),
    ],
)
def test_refused_by_the_machines(monkeypatch, addresses, neighbour, cause):
    """These refusals are based on the output of `ip` on each machine."""

    def run(machine, command):
        return (
            neighbour if "neighbour" in command else f"2: eth0 {addresses}".format(machine.address)
        )

    monkeypatch.setattr(vip.neighbours, "find", lambda *_: [])
    monkeypatch.setattr(vip.ssh, "run", run)
    monkeypatch.setattr(vip, "owned", lambda *_, **__: [])
    found = [*vip.refusals(Cluster(topology(), factory.NOWHERE))]

    assert cause in found[0] if cause else found == []


def test_in_every_certificate_that_clients_see():
    """verify-full holds whichever machine answers."""
    served = [c for c in certificates(topology()) if c.plane == "server"]

    assert {ADDRESS in c.ips for c in served} == {True}


def test_turned_on_and_off_without_a_restart(tmp_path):
    """Certificates are reloaded, and two containers come or go."""
    goals = []
    for address in ("", f"{ADDRESS}/24"):
        cluster = Cluster(topology(address), Home(tmp_path))
        pki.ensure(cluster)
        goals.append(desired.of(cluster))
    names = ["haproxy1-vip", "haproxy2-vip"]

    for (old, new), kind in ((goals, Kind.ADD), (goals[::-1], Kind.REMOVE)):
        seen = Model(old).observe()
        words = {n: seen.health.containers.get(n, "absent") for n in new.topology.container_names}
        health = replace(seen.health, topology=new.topology, containers=words)
        actions = plan(new, replace(seen, health=health))

        assert {action.kind for action in actions} == {Kind.DELIVER, Kind.RELOAD, kind}
        assert [action.target for action in actions if action.kind is kind] == names


def test_firewall_rules_open_vrrp():
    """VRRP is opened between the two candidates as IP protocol 112, never as a TCP port."""
    found = open_ports_with_vip(topology())
    sheet = firewall_rules.as_csv(found).splitlines()
    first = [entrance for entrance in found if entrance.machine.name == "srv1"]

    assert [row for row in sheet if "VRRP" in row] == [
        "srv1;198.18.0.11;VRRP (IP 112);srv3 (198.18.0.13);haproxy1-vip;aucun",
        "srv3;198.18.0.13;VRRP (IP 112);srv1 (198.18.0.11);haproxy2-vip;aucun",
    ]
    assert len([row for row in sheet if ADDRESS in row and "applications" in row]) == 3
    assert "source address=198.18.0.13 protocol value=112 accept" in firewall_rules.firewalld(first)
    rules = firewall_rules.nftables(first, "prod")
    assert "ip protocol 112 ip saddr { 198.18.0.13 } accept" in rules
    assert "dport 112" not in firewall_rules.firewalld(first) + rules


def test_audit_reads_the_table():
    """The delivered rules pass; a port that leads elsewhere does not."""
    found = topology()
    container = next(c for c in found.containers if c.role is Role.VIP)
    text = render.files(found, container, "")["nftables.conf"].rpartition("\ntable ")[2]
    rules = [line for line in f"table {text}".splitlines() if "#" not in line]
    listed = "\n".join(rules).replace("counter", "counter packets 3 bytes 180")
    diverted = listed.replace(str(found.address("pgbouncer1", "front")), "198.18.0.66", 1)

    assert [*vip_table_faults(found, "haproxy1", listed)] == []
    assert [f.partition(" :")[0] for f in vip_table_faults(found, "haproxy1", diverted)] == [
        "règle en trop",
        "règle absente",
    ]


@pytest.mark.parametrize(
    ("holders", "said"), [([], "aucune machine"), (["srv1", "srv3"], "laissez passer VRRP")]
)
def test_one_holder_or_a_problem(holders, said):
    """Two machines hold the address when a firewall blocks VRRP between them."""
    assert vip.problem(topology(), ["srv1"]) is None
    assert said in vip.problem(topology(), holders)


@pytest.mark.parametrize(
    ("said", "done"), [("MASTER_RX_LOWER_PRI", "change"), ("BACKUP", "delete"), ("FAULT", "delete")]
)
def test_address_follows_keepalived(said, done):
    """MASTER_RX_LOWER_PRI only reports a lower-priority peer, so the address is kept."""
    holder.run, holder.announce = mock.Mock(), mock.Mock()
    states, fifo = os.pipe()

    def endings():
        os.write(fifo, f'INSTANCE "citadelle" {said} 200\n'.encode())
        yield None
        os.write(fifo, f'INSTANCE "citadelle" {said} 200\n'.encode())
        yield from (None, 0)

    os.write(fifo, b'INSTANCE "citadelle" MASTER 200\n')
    holder.follow(mock.Mock(poll=endings().__next__), states, ["eth0"], mock.MagicMock())
    os.close(states)
    os.close(fifo)

    assert [call.args[2] for call in holder.run.call_args_list] == ["change", done]


def close_one(server):
    """Do what HAProxy and PgBouncer do with a client that says nothing."""
    server.accept()[0].close()


def test_health_check_wants_a_living_process():
    """A listening socket is not enough: the kernel accepts for a frozen process."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        place = f"127.0.0.1:{server.getsockname()[1]}"
        health.ANSWER_SECONDS = 30
        threading.Thread(target=close_one, args=[server]).start()
        assert health.answers(place)
        health.ANSWER_SECONDS = 0.05
        assert not health.answers(place)
        server.shutdown(socket.SHUT_RDWR)
        assert not health.answers(place)
