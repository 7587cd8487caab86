"""Test how the location of a node changes its rendered configuration."""

from __future__ import annotations

import contextlib
import re

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.deploy import context, render
from citadelle.machines import fitness, pooled_path
from citadelle.model.cluster import validated_topology
from citadelle.model.env import env_file
from citadelle.model.network import firewall, nat
from citadelle.model.topology import Topology, inventory
from citadelle.observe import pooling
from tests.laboratory import CONTAINERS, HAPROXY, PG
from tests.several import SEVERAL
from tests.unit import factory

READERS = {container.name: container for container in CONTAINERS}
# These are the addresses of pg2 and pg3.
PODS = {"10.209.65.22", "10.209.65.23"}
NEAR = {"haproxy2": {"datacenter": "dc1"}, "pgbouncer2": {"datacenter": "dc1"}}


def text(name: str, file: str, topology: Topology) -> str:
    """Return a file as its container reads it."""
    return render.files(topology, READERS[name], "0123456789abcdef")[file]


def read_backup_flags(balancer: str, **variables: str) -> dict[str, bool]:
    """Return whether each server of the read backend is only a backup."""
    found = text(balancer, "haproxy.cfg", factory.topology(**variables))
    backend = found.partition("\nbackend ro\n")[2].partition("\nlisten ")[0]
    lines = re.findall(r"^    server (\w+) .*track check_ro/\1( backup)?$", backend, re.M)
    return {name: bool(backup) for name, backup in lines}


@pytest.mark.parametrize(
    ("balancer", "variables", "backups"),
    [
        ("haproxy1", {}, {"pg3"}),
        ("haproxy2", {}, {"pg1", "pg2"}),
        ("haproxy1", {"HAPROXY_RO_PREFERENCE": "toutes"}, set()),
        ("haproxy1", {"pg3": {"datacenter": "dc1"}}, set()),
        # Its own datacentre has no PostgreSQL, so all servers are equally far.
        ("haproxy2", {"pg3": {"datacenter": "dc1"}}, set()),
    ],
)
def test_reads_prefer_the_own_datacentre(
    balancer: str, variables: dict[str, str], backups: set[str]
) -> None:
    """Remote servers are used only when no local one is left."""
    found = read_backup_flags(balancer, **variables)

    assert {name for name, backup in found.items() if backup} == backups
    assert len(found) == 3


@pytest.mark.parametrize("choice", ["souple", "strict"])
def test_pooler_machine_needs_a_certificate_only_in_strict_mode(choice: str) -> None:
    """Applications on that machine have the pooler's address, but no client certificate."""
    topology = validated_topology(
        env_file.parse(factory.env(POOLING=choice)), inventory.parse(SEVERAL)
    )
    found = text("pg1", "pg_hba.conf", topology)
    proven = re.findall(r"^hostssl .* (\S+)/32 +scram-sha-256 clientcert=verify-ca$", found, re.M)

    assert ("198.18.0.11" in proven) == (choice == "strict")
    assert str(topology.address("pgbouncer1", "pool")) in proven


@pytest.mark.parametrize(("word", "times"), [("jamais", 0), ("secours", 2)])
def test_primary_reads_only_on_demand(word: str, times: int) -> None:
    """The fallback applies to both frontends of port 5001, and to no other."""
    found = text("haproxy1", "haproxy.cfg", factory.topology(HAPROXY_RO_PRIMARY=word))

    assert len(re.findall(r"use_backend rw(?:_pool)? if { nbsrv\(ro\) eq 0 }", found)) == times


def led_to(pooler, topology):
    """Return the addresses to which a pooler's filter leads it, in order."""
    (guard,) = (one for one in topology.containers if one.name == f"{pooler}-net")
    found = render.files(topology, guard, "0123456789abcdef")["nftables.conf"]
    return re.findall(r"tcp dport \{ \d+, \d+ \}.* dnat ip to (\S+)\n", found)


@pytest.mark.parametrize("places", [{}, NEAR])
def test_each_pooler_of_one_machine_prefers_another_load_balancer(places) -> None:
    topology = factory.topology(**places)

    assert led_to("pgbouncer1", topology) == ["10.209.66.31", "10.209.66.32"]
    assert led_to("pgbouncer2", topology) == ["10.209.66.32", "10.209.66.31"]


def test_pooler_prefers_its_machine_then_its_site() -> None:
    """Their numbers do not decide."""
    layout = SEVERAL.replace("etcd2: {}, ", "etcd2: {}, haproxy3: {}, pgbouncer4: {}, ")
    topology = Topology(env_file.parse(factory.env()), inventory.parse(layout))

    assert led_to("pgbouncer1", topology) == ["10.209.66.31", "198.18.0.12", "198.18.0.13"]
    assert led_to("pgbouncer4", topology) == ["10.209.66.33", "198.18.0.11", "198.18.0.13"]


def test_pod_s_shares_leave_room_at_the_rest_guard() -> None:
    """The guard must accept a health check even when every source is at its limit."""
    each, others = context.CONNECTION_LIMITS["rest"]
    peers = len(HAPROXY) + len(PG) - 1

    assert each is not None
    assert peers * each + context.OPERATOR_SHARE + others <= 200


@pytest.mark.parametrize(
    ("node", "port", "expected"),
    [
        ("pg1", "8008", {"10.209.65.31", "10.209.65.32", "10.209.65.71", *PODS}),
        ("pg1", "5432", {"10.209.65.31", "10.209.65.32", *PODS}),
        ("pg1", "8443", {"10.209.65.31", "10.209.65.32"}),
        ("etcd1", "2379", {"10.209.64.21", "10.209.64.22", "10.209.64.23"}),
        ("etcd1", "2380", {"10.209.64.12", "10.209.64.13"}),
    ],
)
def test_pod_expects_whom_the_flow_table_sends(node: str, port: str, expected: set[str]) -> None:
    """Expected peers have reserved connections, and all others share the rest."""
    found = text(f"{node}-net", "nftables.conf", factory.topology())
    places = ", ".join(re.findall(rf"tcp dport {port} ip saddr {{ ([^}}]*) }} accept", found))

    assert set(places.split(", ")) == expected


def test_lone_member_keeps_no_place_for_others() -> None:
    """An empty set is a syntax error, and a pod does not start without its filter."""
    found = text("etcd1-net", "nftables.conf", factory.topology(etcd2=None, etcd3=None))

    assert not re.search(r"ip saddr {\s*}", found)


@pytest.mark.parametrize(("bound", "times"), [("127.0.0.1", 3), ("192.0.2.7", 0)])
def test_loopback_means_this_machine_only(bound: str, times: int) -> None:
    """Ports 5000 and 5001 and the page reject clients that bypass the published port."""
    topology = factory.topology(BIND_ADDRESS=bound)
    front = topology.subnets["front"]

    balancer = text("haproxy1", "haproxy.cfg", topology)
    assert balancer.count(f"reject unless {{ src {front} }}") == times
    pooler = text("pgbouncer1-net", "nftables.conf", topology)
    assert (f"ip saddr != {front} counter reject" in pooler) is bool(times)


@pytest.mark.parametrize(("choice", "straight"), [("direct", set(PG)), ("tunnel", {"pg1"})])
def test_tunnel_serves_only_between_machines(choice, straight):
    values = factory.env(**{pooled_path.VARIABLE: choice})
    topology = validated_topology(env_file.parse(values), inventory.parse(SEVERAL))
    found = text("haproxy1", "haproxy.cfg", topology)

    for backend in ("rw", "ro"):
        servers = re.findall(rf"^ +server (\w+) (\S+) .*track {backend}/", found, re.M)
        assert {name for name, target in servers if target.endswith(":5432")} == straight
        assert len(servers) == len(PG)
    assert bool([*pooling.tunnelled(topology)]) == (choice == "tunnel")


@pytest.mark.parametrize(("choice", "opened"), [("direct", True), ("tunnel", False)])
def test_machine_without_postgresql_needs_the_port_only_for_the_direct_path(
    monkeypatch, choice, opened
):
    """PostgreSQL then knows its HAProxy by that HAProxy's address, and a closed port stops `up`."""
    machines = SEVERAL.replace(", haproxy1: {}, pgbouncer1: {}", "") + (
        "  srv4: {ssh: srv4, address: 198.18.0.14, datacenter: dc1, "
        "nodes: {haproxy1: {}, pgbouncer1: {}}}\n"
    )
    settings = env_file.parse(factory.env(**{pooled_path.VARIABLE: choice}))
    topology = validated_topology(settings, inventory.parse(machines))
    srv4 = topology.machine("haproxy1")
    (entry,) = (one for one in nat.rules(topology, "pg2").entries if one.port == 5432)
    assert topology.address("haproxy1", "pg") in entry.names.values()
    assert {*entry.names.values()} - {topology.address("pg1", "pg")} <= {
        *topology.balancer_addresses()
    }

    def dropped(ports, _free):
        return [(srv4, port) for port in ports if srv4 in port.sources]

    monkeypatch.setattr(fitness, "blocked_flows", dropped)
    needed = [p for p in firewall.open_ports(topology) if p.port == 5432 and srv4 in p.sources]
    assert len(needed) == (len(PG) if opened else 0)
    refusal = pytest.raises(CitadelleError, match="srv4 n'atteint pas le port 5432 de srv1")
    with refusal if opened else contextlib.nullcontext():
        pooled_path.check(topology, {pooled_path.VARIABLE: "tunnel"})
    pooled_path.check(topology, {pooled_path.VARIABLE: choice})
