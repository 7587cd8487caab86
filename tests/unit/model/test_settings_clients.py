"""Test the extra lines of pg_hba.conf, and the limits on connections per address."""

from __future__ import annotations

from contextlib import nullcontext
from ipaddress import IPv4Address, IPv4Network, collapse_addresses

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.env import env_file
from citadelle.model.parsing import hba_lines
from tests.unit import factory

LINE = "hostssl app rapports 192.0.2.0/24 scram-sha-256"


@pytest.mark.parametrize(
    "lines",
    [
        (),
        (LINE,),
        (LINE, "hostssl app rapports all reject"),
        ("hostssl all rapports,lecture 192.0.2.7/32 cert",),
        ("hostssl app rapports 192.0.2.0/24 scram-sha-256 clientcert=verify-full",),
        ("hostssl all all 198.51.100.0/24 reject",),
    ],
)
def test_lines_are_kept_in_order(lines: tuple[str, ...]) -> None:
    """The first line that matches decides."""
    assert env_file.parse(factory.env(PG_HBA_EXTRA=" ; ".join(lines))).pg_hba_extra == lines


@pytest.mark.parametrize(
    ("rule", "repeated"),
    [
        ("192.0.2.0/24 scram-sha-256", "scram-sha-256 clientcert=verify-ca"),
        (
            "192.0.2.7/32 scram-sha-256 clientcert=verify-full",
            "scram-sha-256 clientcert=verify-full",
        ),
        ("192.0.2.8/32 cert", "cert clientcert=verify-full"),
        ("all reject", "reject"),
        ("192.0.2.9/32 scram-sha-256", None),
        ("198.51.100.0/24 scram-sha-256", None),
    ],
)
def test_line_for_a_pooler_holds_at_the_load_balancers(rule, repeated):
    """The repeated line requires a certificate; one that covers no pooler is not repeated."""
    poolers = [IPv4Address("192.0.2.7"), IPv4Address("192.0.2.8")]
    lines = hba_lines.parse(f"hostssl app rapports {rule}")

    found = hba_lines.for_balancers(lines, poolers, [IPv4Address("198.51.100.1")])

    assert found == ([f"hostssl app rapports 198.51.100.1/32 {repeated}"] if repeated else [])


@pytest.mark.parametrize(
    ("rule", "bridge_matches"),
    [
        ("172.16.0.0/12 scram-sha-256", False),
        ("172.16.0.0/12 cert clientcert=verify-full", False),
        ("172.16.0.0/12 reject", True),
        ("172.20.11.0/24 scram-sha-256", True),
    ],
)
def test_rule_admits_the_bridge_only_on_purpose(rule, bridge_matches):
    """Without the engine's firewall rules, every client has the bridge's address."""
    topology = factory.topology(
        SUBNET="172.20.8.0/22",
        BIND_ADDRESS="192.0.2.7",
        PG_HBA_EXTRA=f"hostssl app rapports {rule}",
    )
    wanted, ending = rule.split(" ", 1)

    lines = hba_lines.without_bridge(topology.settings.pg_hba_extra, topology.bridge_within)

    networks = [IPv4Network(line.split(" ")[3]) for line in lines]
    assert lines == [f"hostssl app rapports {network} {ending}" for network in networks]
    bridge = IPv4Network(topology.gateway_address("front"))
    assert any(bridge.subnet_of(network) for network in networks) == bridge_matches
    assert [*collapse_addresses([*networks, bridge])] == [IPv4Network(wanted)]


def test_address_gets_its_length() -> None:
    """PostgreSQL would take the next word for its netmask, and refuse the whole file."""
    line = "hostssl app rapports {} scram-sha-256"
    found = env_file.parse(
        factory.env(
            PG_HBA_EXTRA=";".join(map(line.format, ("192.0.2.7", "192.0.2.0/255.255.255.0")))
        )
    )

    assert found.pg_hba_extra == (line.format("192.0.2.7/32"), line.format("192.0.2.0/24"))


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("host app rapports 192.0.2.0/24 scram-sha-256", "attendu « hostssl"),
        ("hostssl app rapports", "attendu « hostssl"),
        ("hostssl app rapports 192.0.2.0/24 trust", "méthode refusée"),
        ("hostssl app rapports 192.0.2.0/24 md5", "méthode refusée"),
        ("hostssl app rapports 192.0.2.0/24 password", "méthode refusée"),
        ("hostssl app rapports all scram-sha-256", "n'est pas un réseau"),
        ("hostssl app rapports samenet scram-sha-256", "n'est pas un réseau"),
        ("hostssl app rapports 192.0.2.1/24 scram-sha-256", "n'est pas un réseau"),
        ("hostssl app rapports 127.0.0.1/32 scram-sha-256", "boucle locale"),
        ("hostssl app rapports 0.0.0.0/0 scram-sha-256", "boucle locale"),
        ("hostssl replication rapports 192.0.2.0/24 scram-sha-256", "« replication » refusé"),
        ("hostssl all all 192.0.2.0/24 scram-sha-256", "« all » refusé"),
        ("hostssl app @admins 192.0.2.0/24 scram-sha-256", "« @admins » refusé"),
        ("hostssl app @liste 192.0.2.0/24 scram-sha-256", "« @liste » refusé"),
        ("hostssl app rapports 192.0.2.0/24 scram-sha-256 map=tous", "option refusée"),
        ("hostssl app rapports 192.0.2.0/24 cert clientcert=verify-ca", "clientcert=verify-full"),
        ("hostssl sameuser rapports 192.0.2.0/24 scram-sha-256", "« sameuser » refusé"),
        ("hostssl app postgres 192.0.2.0/24 scram-sha-256", "rôle interne"),
        ("hostssl app +postgres 192.0.2.0/24 scram-sha-256", "rôle interne"),
        ("hostssl app replicator 192.0.2.0/24 scram-sha-256", "rôle interne"),
        ("hostssl app rapports,rewind 192.0.2.0/24 cert", "rôle interne"),
    ],
)
def test_line_that_weakens_is_refused(line: str, reason: str) -> None:
    """A line may not allow clear text, weak authentication or an internal role."""
    with pytest.raises(CitadelleError, match="PG_HBA_EXTRA") as refused:
        env_file.parse(factory.env(PG_HBA_EXTRA=line))

    assert reason in str(refused.value)


@pytest.mark.parametrize(
    ("overrides", "name"),
    [
        # 200 - 2 × (20 + 5) - 10 = 140 direct connections: 105 for one address at most.
        ({"HAPROXY_CLIENTS_PER_ADDRESS": "106"}, "HAPROXY_CLIENTS_PER_ADDRESS"),
        ({"PG_MAX_CONNECTIONS": "69"}, "PG_MAX_CONNECTIONS = 69 laisse 9 .* augmentez-le de 1,"),
        ({"PGBOUNCER_POOL_SIZE": "90"}, "PG_MAX_CONNECTIONS = 200 laisse 0 "),
        ({"PGBOUNCER_CLIENTS_PER_ADDRESS": "1000"}, "PGBOUNCER_CLIENTS_PER_ADDRESS"),
    ],
)
def test_one_address_never_fills_an_entrance(overrides: dict[str, str], name: str) -> None:
    """Otherwise a single client could keep all the others out."""
    with pytest.raises(CitadelleError, match=name):
        factory.topology(**overrides)


@pytest.mark.parametrize(("sessions", "fits"), [("19", True), ("20", False)])
def test_sessions_leave_room_for_transactions(sessions: str, *, fits: bool) -> None:
    """No connection would be left, and PgBouncer treats a pool size of zero as unlimited."""
    expected = nullcontext() if fits else pytest.raises(CitadelleError, match="PGBOUNCER_SESSIONS")
    with expected:
        env_file.parse(factory.env(PGBOUNCER_SESSIONS=sessions))


@pytest.mark.parametrize(("asked", "share"), [("105", 105), ("30", 30), ("0", 105)])
def test_share_of_an_address(asked: str, share: int) -> None:
    """One address gets three quarters of the direct connections, unless set lower."""
    found = factory.topology(HAPROXY_CLIENTS_PER_ADDRESS=asked)

    assert found.direct_connections == 140
    assert found.direct_per_address == share


def test_share_grows_with_postgresql() -> None:
    """Raising PG_MAX_CONNECTIONS is enough to give an application server more connections."""
    found = factory.topology(HAPROXY_CLIENTS_PER_ADDRESS="0", PG_MAX_CONNECTIONS="300")

    assert found.direct_per_address == 180


def test_more_poolers_leave_fewer_direct_connections() -> None:
    """The connections reserved for poolers are not available to direct clients."""
    more = {f"pgbouncer{n}": {"datacenter": "dc1"} for n in (3, 4)}
    found = factory.topology(**more, PGBOUNCER_PUBLISHED_PORTS="19004,19014,19024,19034")

    assert found.direct_connections == 200 - 4 * (20 + 5) - 10


@pytest.mark.parametrize(
    ("overrides", "needed"),
    [({"PG_MAX_CONNECTIONS": "500"}, 3640), ({"PG_SHARED_BUFFERS_MB": "2000"}, 3712)],
)
def test_memory_holds_all_clients(overrides: dict[str, str], needed: int) -> None:
    """The maximum number of ordinary sessions must fit without any being killed for memory."""
    with pytest.raises(CitadelleError, match=f"PG_MEMORY_MB.* {needed}"):
        env_file.parse(factory.env(**overrides))
