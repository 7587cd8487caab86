"""Test which overlaps of SUBNET are refused or only reported, and which range is proposed."""

from __future__ import annotations

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.engine.networks import Network
from citadelle.machines import coexistence, subnet, survey
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology, inventory
from citadelle.model.topology.inventory import HERE
from tests.several import SEVERAL
from tests.unit import factory

# These lines are in the form that `ip -o -4 route show table all` prints.
USUAL = [
    "default via 192.0.2.1 dev eth0 proto static ",
    "192.0.2.0/24 dev eth0 proto kernel scope link src 192.0.2.2 ",
    "local 127.0.0.0/8 dev lo table local proto kernel scope host src 127.0.0.1 ",
    "broadcast 192.0.2.255 dev eth0 table local proto kernel scope link src 192.0.2.2 ",
]
INSIDE, WIDE = "10.209.65.0/24 via 192.0.2.1 dev eth0 ", "10.0.0.0/8 via 192.0.2.1 dev eth0 "


@pytest.fixture(autouse=True)
def _empty_engine(monkeypatch):
    monkeypatch.setattr(engine.networks, "everything", lambda *_: [])
    monkeypatch.setattr(subnet, "owned", lambda *_: [])


def overlaps_with(*routes: str, cluster: Cluster = factory.CLUSTER, **facts: list[str]):
    """Return the overlaps of a cluster's first machine, which has these routes."""
    machine = cluster.topology.machines[0]
    return subnet.overlaps(cluster, {machine: {"route": [*USUAL, *routes], **facts}})


@pytest.mark.parametrize(
    ("routes", "named", "proposed"),
    [
        ([INSIDE], "sa route vers 10.209.65.0/24", "10.209.0.0/22"),
        ([INSIDE, "10.209.0.0/21 dev eth1 "], "sa route vers 10.209.65.0/24", "10.209.8.0/22"),
        (["10.209.66.7 dev tun0 table 52 "], "sa route vers 10.209.66.7/32", "10.209.0.0/22"),
        (["local 10.209.64.9 dev lo table local "], "son adresse 10.209.64.9", "10.209.0.0/22"),
        ([WIDE], "sa route vers 10.0.0.0/8", "172.16.0.0/22"),
        ([WIDE, "blackhole 10.209.64.0/23 "], "sa route vers 10.0.0.0/8", "172.16.0.0/22"),
        ([INSIDE, "blackhole 10.209.64.0/22 "], "sa route vers 10.209.65.0/24", "10.209.0.0/22"),
        ([WIDE, "blackhole 10.209.8.0/22 "], "sa route vers 10.0.0.0/8", "10.209.8.0/22"),
    ],
)
def test_route_is_refused_with_a_range_that_passes(routes, named, proposed):
    """The proposal avoids every route, not only the one that SUBNET overlaps."""
    (overlap,) = overlaps_with(*routes)

    assert overlap.refused
    assert f"recouvre {named} : écrivez par exemple SUBNET={proposed} " in overlap.message
    assert overlaps_with(*routes, cluster=factory.cluster(SUBNET=proposed)) == []


@pytest.mark.parametrize(
    "routes",
    [
        ["10.209.68.0/22 dev eth1 "],
        ["0.0.0.0/1 via 192.0.2.9 dev tun0 ", "128.0.0.0/1 via 192.0.2.9 dev tun0 "],
        ["local default dev lo table 100 scope host "],
        ["unreachable 10.0.0.0/8 "],
        [WIDE, "blackhole 10.209.64.0/22 "],
        ["10.209.65.0/24 dev br-0123456789ab proto kernel scope link src 10.209.65.1 "],
        ["local 10.209.65.1 dev ctdi0123456789a table local proto kernel scope host "],
    ],
)
def test_harmless_routes_are_accepted(routes):
    """Default routes, reserved ranges and the cluster's own bridges are accepted."""
    assert overlaps_with(*routes) == []


def test_reservation_is_advised_when_no_range_is_free():
    """The operator is told to have a range reserved."""
    (overlap,) = overlaps_with(WIDE, "172.16.0.0/12 dev eth1 ", "192.168.0.0/16 dev eth1 ")

    assert "faites réserver une plage" in overlap.message


@pytest.mark.parametrize(
    ("settings", "facts", "named"),
    [
        ({"SYSLOG_ADDRESS": "10.209.65.20"}, {}, "10.209.65.20 (SYSLOG_ADDRESS)"),
        ({"IMPORT_ADDRESS": "10.209.64.20"}, {}, "10.209.64.20 (IMPORT_ADDRESS)"),
        ({"DNS_SERVERS": "10.209.66.53"}, {}, "10.209.66.53 (DNS_SERVERS)"),
        ({}, {"resolver": ["10.209.66.53"]}, "10.209.66.53 (son serveur DNS)"),
        ({}, {"client": ["10.209.67.8"]}, "10.209.67.8 (d'où vient la connexion SSH)"),
    ],
)
def test_needed_address_inside_the_subnet_is_refused(settings, facts, named):
    """An address inside SUBNET is refused, even if only the default route leads to it."""
    (overlap,) = overlaps_with(cluster=factory.cluster(**settings), **facts)

    assert (overlap.refused, named in overlap.message) == (True, True)


def test_machine_inside_the_subnet_is_reported():
    """A machine of another site is reached by the default route."""
    machines = inventory.parse(SEVERAL.replace("198.18.0.13", "10.209.64.13"))
    (overlap,) = overlaps_with(
        cluster=Cluster(Topology(factory.CLUSTER.settings, machines), factory.NOWHERE)
    )

    assert "10.209.64.13 (la machine srv3)" in overlap.message


def test_server_on_this_machine():
    """Such a server is reached at a bridge's address, which is in SUBNET on purpose."""
    bridge = str(factory.CLUSTER.topology.gateway_address("out"))

    assert (
        overlaps_with(cluster=factory.cluster(SYSLOG_ADDRESS=bridge), client=["2001:db8::1"]) == []
    )


@pytest.mark.parametrize(("applied", "refused"), [("10.209.64.0/22", False), ("10.9.0.0/22", True)])
def test_existing_cluster_may_overlap_only_in_its_current_range(
    tmp_path, monkeypatch, applied, refused
):
    """An existing cluster still starts in its own range, but may not move to one that overlaps."""
    home = Home(tmp_path)
    home.compose_env.parent.mkdir(parents=True)
    home.compose_env.write_text(f"SUBNET_PG={factory.topology(SUBNET=applied).subnets['pg']}\n")
    monkeypatch.setattr(subnet, "owned", lambda *_: ["citadelle_data-pg1"])
    monkeypatch.setattr(survey, "network_facts", lambda _: {"route": [INSIDE]})
    cluster = factory.cluster(home)

    assert len([*subnet.refusals(cluster)]) == refused
    (warning,) = subnet.warnings(cluster)
    assert ("coupera le service" in warning) != refused


def test_network_of_the_engine(monkeypatch):
    """Another Docker network is refused even for a cluster with data, and is named once."""
    networks = [
        Network("bridge", subnets=("10.209.64.0/24", "fd00::/64")),
        Network("citadelle_pg", {"cluster": "citadelle"}, subnets=("10.209.65.0/24",)),
    ]
    monkeypatch.setattr(engine.networks, "everything", lambda *_: networks)
    monkeypatch.setattr(subnet, "owned", lambda *_: ["citadelle_data-pg1"])
    (overlap,) = overlaps_with("10.209.64.0/24 dev docker0 ")

    assert overlap.refused
    assert "recouvre le réseau Docker bridge (10.209.64.0/24) : " in overlap.message


def test_new_folder_avoids_the_routes(tmp_path, monkeypatch):
    """The first `up` is not refused for a range that nobody chose."""
    monkeypatch.setattr(engine, "names", lambda *_, **_k: [])
    monkeypatch.setattr(survey, "network_facts", lambda _: {"route": [WIDE]})

    assert coexistence.identity(Home(tmp_path))["SUBNET"] == "172.16.0.0/22"


def test_facts_of_this_machine(monkeypatch):
    """The script reads the kernel's routes, and the address from which SSH came."""
    monkeypatch.setenv("SSH_CLIENT", "192.0.2.7 50000 22")
    facts = survey.network_facts(HERE)

    assert facts["client"] == ["192.0.2.7"]
    assert "son adresse 127.0.0.1" in [one.description for one in subnet.routes(facts)]


def test_start_says_that_the_networks_of_the_engine_were_not_compared(monkeypatch, capsys):
    def silent(_machine):
        raise CitadelleError("délai dépassé")

    monkeypatch.setattr(survey, "network_facts", lambda _: {"route": USUAL})
    assert list(subnet.refusals(factory.CLUSTER)) == []
    assert capsys.readouterr().out == ""

    monkeypatch.setattr(engine.networks, "everything", silent)
    assert list(subnet.refusals(factory.CLUSTER)) == []
    assert "SUBNET n'a pas pu être comparé aux réseaux du moteur" in capsys.readouterr().out
