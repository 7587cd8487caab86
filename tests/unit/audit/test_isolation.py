"""Test that the audit passes closed networks, and reports open ones and unknown containers."""

from __future__ import annotations

import pytest

from citadelle.audit.inspection import isolation
from citadelle.audit.inspection.privileges import expected_containers
from citadelle.base.errors import CitadelleError
from citadelle.clients.engine.networks import Network, parse
from citadelle.model.topology import NETWORKS
from tests.unit import factory

TOPOLOGY = factory.topology(BIND_ADDRESS="192.0.2.7")
ROWS = {row.name: row for row in expected_containers(TOPOLOGY)}


def network(name: str, **changes: object) -> Network:
    """Return a compliant network, with ``changes`` applied."""
    front, out = name == isolation.PUBLISHED, name == isolation.OUTGOING
    row = {
        "Id": "5f",
        "Name": f"citadelle_{name}",
        "Labels": None,
        "Driver": "bridge",
        "EnableIPv6": False,
        "Attachable": False,
        "Ingress": False,
        "Internal": not (front or out),
        "IPAM": {"Config": [{"Subnet": str(TOPOLOGY.subnets[name])}]},
        "Options": {"com.docker.network.bridge.enable_ip_masquerade": "false"} if front else {},
        "Containers": {"12": {"Name": "citadelle-pg1-net"}},
    }
    return parse(row | changes)


@pytest.mark.parametrize("name", NETWORKS)
def test_sound_network_is_silent(name: str) -> None:
    assert list(isolation.network_faults(TOPOLOGY, name, network(name))) == []


@pytest.mark.parametrize(
    ("name", "key", "value", "words"),
    [
        ("pg", "Internal", False, "non interne"),
        ("front", "Options", {}, "traduction d'adresse"),
        ("dcs", "EnableIPv6", True, "IPv6"),
        ("pool", "Attachable", True, "ouvert à d'autres"),
        ("pg", "Driver", "macvlan", "macvlan"),
        ("pg", "IPAM", {"Config": [{"Subnet": "10.0.0.0/8"}]}, "10.0.0.0/8"),
    ],
)
def test_open_network_is_reported(name: str, key: str, value: object, words: str) -> None:
    found = network(name, **{key: value})
    assert any(words in f for f in isolation.network_faults(TOPOLOGY, name, found))


def test_stranger_on_a_network_is_reported() -> None:
    """An unknown container could send and receive traffic on that network."""
    assert list(isolation.unknown_members("pg", network("pg"), ["citadelle-pg2-net"])) == [
        "pg : citadelle-pg1-net y est attaché"
    ]


@pytest.mark.parametrize(
    ("words", "out"),
    [
        ("code 124", False),
        ("bash: connect: Network is unreachable\ncode 1", False),
        ("bash: connect: No route to host\ncode 1", False),
        ("code 0", True),
        ("bash: connect: Connection refused\ncode 1", True),
        ("bash: exec: not found\ncode 127", True),
    ],
)
def test_only_timeout_or_missing_route_proves_isolation(words: str, out: bool) -> None:
    """Only a time-out or a missing route shows that the network is closed."""
    assert isolation.got_out(words) is out


@pytest.mark.parametrize("name", [row.name for row in ROWS.values() if row.networks])
def test_without_a_trial_an_open_network_is_reported(name: str) -> None:
    """When no outside host answers, the audit relies on the engine's flags."""
    networks = {n: network(n, Internal=False, Options={}) for n in NETWORKS}
    faults = list(isolation.unproven([ROWS[name]], networks))
    assert len(faults) == len(ROWS[name].networks - {isolation.OUTGOING})


def test_without_a_trial_a_sound_cluster_is_silent() -> None:
    """The sender of alerts is on the outgoing network, whose flags are therefore not judged."""
    assert list(isolation.unproven(ROWS.values(), {n: network(n) for n in NETWORKS})) == []


def test_this_machine_is_not_outside(monkeypatch: pytest.MonkeyPatch) -> None:
    """A default route without a router, or a local resolver, leads back to the machine itself."""
    monkeypatch.setattr(isolation, "_routers", lambda: ["0.0.0.0"])  # noqa: S104  # as in /proc
    monkeypatch.setattr(isolation, "_resolvers", lambda: ["127.0.0.1"])
    monkeypatch.setattr(isolation, "_answers", lambda *_: True)

    assert isolation.outside_target() is None


@pytest.mark.parametrize("output", ["code 125", "code 137"])
def test_unfinished_probe_is_unverifiable(monkeypatch: pytest.MonkeyPatch, output: str) -> None:
    monkeypatch.setattr(isolation.engine, "execute", lambda *_: output)

    with pytest.raises(CitadelleError, match="pas répondu"):
        isolation.probe_from(factory.cluster(), ["pg1"], ("192.0.2.1", 53))
