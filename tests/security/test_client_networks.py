"""Test that a pg_hba.conf rule for one client network admits it and not its neighbour.

Clients go through HAProxy with end-to-end TLS, so PostgreSQL must see each one's own address.
"""

from __future__ import annotations

import dataclasses
import secrets
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network

import pytest

from citadelle.apply.components import readiness
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import show
from tests.laboratory import HAPROXY, PG, PGBOUNCER
from tests.operator import change_env, invoke
from tests.security import _client

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

ROLE = "rapports"
QUERY = "SELECT client_addr, usename FROM pg_stat_activity WHERE pid = pg_backend_pid()"
# The last address byte of two clients, one inside the allowed network and one outside.
INSIDE, OUTSIDE = 130, 140
LOG_SECONDS, RETRY_SECONDS = 10.0, 30.0


@dataclasses.dataclass(frozen=True)
class Opened:
    """The copy after the extra pg_hba.conf line is applied."""

    cluster: Cluster
    password: str
    restarted: bool

    def network(self) -> IPv4Network:
        """Return the network that the line lets in: eight addresses around INSIDE."""
        return network(self.cluster.topology)

    def ask(self, last: int, node: str = HAPROXY[0], **changes: str) -> _client.Answer:
        """Connect as the role of the line, from one machine of `front`."""
        port = self.cluster.settings.haproxy_rw_port
        login = {"user": ROLE, "password": self.password} | changes
        source = address(self.cluster.topology, last)
        return _client.ask(self.cluster, source, node, port, QUERY, **login)


def network(topology: Topology) -> IPv4Network:
    """Return eight addresses around INSIDE."""
    return IPv4Network((int(address(topology, INSIDE)) & ~7, 29))


def address(topology: Topology, last: int) -> IPv4Address:
    """Return a client machine's address on `front`."""
    return topology.subnets["front"][last]


def started(topology: Topology) -> dict[str, str]:
    """Return when each PostgreSQL container was started."""
    found = engine.api.inspect("container", *(topology.container(node) for node in PG))
    return {one["Name"]: one["State"]["StartedAt"] for one in found}


def apply(copy: Cluster, **variables: str) -> None:
    """Change .env as an operator does, and bring the cluster to it."""
    change_env(copy.home, **variables)
    done = invoke(copy.home, "up", "--yes")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def opened(copy: Cluster) -> Opened:
    """Create a role, and allow it from one network by changing only .env."""
    password = secrets.token_urlsafe(24)
    leader = Patroni(copy).leader()
    assert leader is not None
    verifier = accounts.verifier(ROLE, password)
    database = copy.settings.app_database
    postgres.run_sql(
        copy.topology,
        leader,
        f"CREATE ROLE {ROLE} LOGIN PASSWORD '{verifier}';"
        f"GRANT CONNECT ON DATABASE {database} TO {ROLE};",
    )
    before = started(copy.topology)
    line = f"hostssl {database} {ROLE} {network(copy.topology)} scram-sha-256"
    apply(copy, PG_HBA_EXTRA=line)
    return Opened(Cluster.load(copy.home), password, started(copy.topology) != before)


def test_line_is_applied_without_a_restart(opened: Opened) -> None:
    assert not opened.restarted


@pytest.mark.parametrize("balancer", HAPROXY)
def test_client_in_the_allowed_network_logs_in_with_its_own_address(
    opened: Opened, balancer: str
) -> None:
    answer = opened.ask(INSIDE, balancer)

    assert answer.row == [str(address(opened.cluster.topology, INSIDE)), ROLE], answer.refusal


@pytest.mark.parametrize("balancer", HAPROXY)
def test_neighbour_is_kept_out(opened: Opened, balancer: str) -> None:
    """The neighbour has the right password and is on the same engine network."""
    answer = opened.ask(OUTSIDE, balancer)

    assert answer.row == []
    source = address(opened.cluster.topology, OUTSIDE)
    assert f'pg_hba.conf rejects connection for host "{source}"' in answer.refusal


def test_wrong_password_of_the_network_is_refused(opened: Opened) -> None:
    answer = opened.ask(INSIDE, password="mot-de-passe-faux")

    assert f'password authentication failed for user "{ROLE}"' in answer.refusal


@pytest.mark.parametrize("last", [INSIDE, OUTSIDE])
def test_postgresql_s_log_names_the_client(opened: Opened, last: int) -> None:
    """Both the accepted and the refused client are logged."""
    opened.ask(last)
    source = str(address(opened.cluster.topology, last))
    _await_log(opened.cluster.topology, PG, lambda line: source in line and ROLE in line)


def test_pgbouncer_s_log_names_the_client(opened: Opened) -> None:
    """PostgreSQL sees a HAProxy's address, so only PgBouncer can log the client's."""
    pooler, s = PGBOUNCER[0], opened.cluster.settings
    source = address(opened.cluster.topology, INSIDE)
    answer = _client.ask(opened.cluster, source, pooler, s.pgbouncer_port, QUERY)

    seen = [[str(one), s.app_user] for one in opened.cluster.topology.balancer_addresses()]
    assert answer.row in seen, answer.refusal
    wanted = f"{s.app_database}/{s.app_user}@{source}:"
    _await_log(opened.cluster.topology, (pooler,), lambda line: wanted in line)


def test_role_passes_the_poolers_only_with_a_line_for_them(opened: Opened) -> None:
    """Its own network's line is not enough, since PostgreSQL does not see a pooler's client."""
    cluster, topology = opened.cluster, opened.cluster.topology
    s, source = cluster.settings, address(topology, INSIDE)

    def ask(pooler):
        login = {"user": ROLE, "password": opened.password}
        return _client.ask(cluster, source, pooler, s.pgbouncer_port, QUERY, **login)

    assert "pg_hba.conf rejects connection" in ask(PGBOUNCER[0]).refusal

    line = f"hostssl {s.app_database} {ROLE} {{}} scram-sha-256 clientcert=verify-ca"
    lines = [line.format(topology.address(pooler, "pool")) for pooler in PGBOUNCER]
    apply(cluster, PG_HBA_EXTRA=";".join([*s.pg_hba_extra, *lines]))
    seen = [[str(one), ROLE] for one in topology.balancer_addresses()]
    for pooler in PGBOUNCER:  # a pooler that was just refused waits before it logs in again
        wait_until(
            lambda pooler=pooler: None if (got := ask(pooler)).row in seen else str(got),
            f"{ROLE} par {pooler}",
            RETRY_SECONDS,
        )


def test_pooler_s_console_is_closed_to_other_machines(opened: Opened) -> None:
    """The administrator can change who logs in, so the password works only from this machine."""
    s = opened.cluster.settings
    source = address(opened.cluster.topology, INSIDE)
    login = {"user": s.pgbouncer_admin_user, "password": s.pgbouncer_admin_password.reveal()}
    answer = _client.ask(
        opened.cluster,
        source,
        PGBOUNCER[0],
        s.pgbouncer_port,
        "SHOW VERSION",
        dbname="pgbouncer",
        **login,
    )

    assert answer.row == []
    assert "login rejected" in answer.refusal


def _await_log(topology: Topology, nodes: tuple[str, ...], wanted: object) -> None:
    assert callable(wanted)

    def missing() -> str | None:
        for node in nodes:
            said = "".join(
                engine.logs(topology.container(name)) for name in show.log_containers(node)
            )
            if any(wanted(line) for line in said.splitlines()):
                return None
        return "aucune ligne"

    wait_until(missing, f"Journal de {', '.join(nodes)}", LOG_SECONDS)


@pytest.fixture(scope="module")
def strict(copy: Cluster) -> Iterator[Cluster]:
    """The copy with POOLING=strict and no extra line. The teardown restores the default."""
    apply(copy, POOLING="strict", PG_HBA_EXTRA="")
    yield Cluster.load(copy.home)
    apply(copy, POOLING="souple")
    readiness.wait_settled(Cluster.load(copy.home))


@pytest.mark.parametrize("port", ["haproxy_rw_port", "haproxy_ro_port"])
def test_strict_pooling_refuses_the_application_directly(strict: Cluster, port: str) -> None:
    """The right password is not enough without PgBouncer's address and certificate."""
    number = getattr(strict.settings, port)
    source = address(strict.topology, INSIDE)
    answer = _client.ask(strict, source, HAPROXY[0], number, QUERY)

    assert f'pg_hba.conf rejects connection for host "{source}"' in answer.refusal


@pytest.mark.parametrize("pooler", PGBOUNCER)
def test_strict_pooling_lets_the_application_in_by_the_pooler(strict: Cluster, pooler: str) -> None:
    port, source = strict.settings.pgbouncer_port, address(strict.topology, INSIDE)
    answer = _client.ask(strict, source, pooler, port, QUERY)

    user = strict.settings.app_user
    assert answer.row in [[str(one), user] for one in strict.topology.balancer_addresses()]
