"""Test that the superuser is refused from outside its own pod, even with the right password.

POSTGRES_PASSWORD alone is useless, since no network listener admits that user. test_passwords.py
has the direct attempts on every listener; this module has the indirect ones.
"""

from __future__ import annotations

import itertools
import re

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes import postgres, sqlstate
from tests.probes.sqlstate import CUT, ENTERED, NOT_ALLOWED
from tests.security import _logins, _tunnel
from tests.security._logins import LISTENERS, Listener
from tests.target import ETCD, HAPROXY, PG, PGBOUNCER

pytestmark = pytest.mark.essential

DIRECT = [listener for listener in LISTENERS if listener.direct]
POOLERS = [listener for listener in LISTENERS if listener.service in ("pooled", "console")]
# A client might try these libpq parameters to get around the refusal.
TRICKS: dict[str, dict[str, str]] = {
    "postgres": {"dbname": "postgres"},
    "template1": {"dbname": "template1"},
    "unknown database": {"dbname": "nope"},
    "replication": {"dbname": "", "replication": "true"},
    "logical replication": {"dbname": "postgres", "replication": "database"},
    "direct TLS": {"sslnegotiation": "direct"},
    "name of Patroni": {"dbname": "postgres", "application_name": "Patroni heartbeat"},
    "another hba_file": {"options": "-c hba_file=/dev/null"},
    "another address": {"options": "-c listen_addresses=127.0.0.1"},
    "another role": {"options": "-c role=postgres -c session_authorization=postgres"},
}
# PgBouncer gives these messages for a reject line in pgbouncer_hba.conf, for no matching line, and
# for a user that its lookup does not return.
NO_ENTRY = "login rejected|no authentication method is found|no such user"
# A component might mistake these for the superuser's name, which is written {}.
SPELLINGS = ('"{}"', "{} ", " {}", "{}\t", "+{}", "{}@app", "\\{}")


def _show(listener: Listener) -> str:
    return f"{listener.service}@{listener.node}"


def _superuser(topology: Topology) -> dict[str, str]:
    user, password = _logins.login(topology.settings, "postgres")
    return {"user": user, "password": password}


@pytest.mark.parametrize("trick", TRICKS)
@pytest.mark.parametrize("listener", DIRECT, ids=_show)
def test_postgresql_refuses(cluster: Cluster, listener: Listener, trick: str) -> None:
    """pg_hba.conf rejects the login before any password, whatever the startup parameters."""
    shown = _logins.parameters(cluster, listener) | _superuser(cluster.topology) | TRICKS[trick]
    answer = sqlstate.attempt(shown)
    assert answer.code == NOT_ALLOWED
    assert "pg_hba.conf rejects" in answer.words


@pytest.mark.parametrize("trick", [trick for trick in TRICKS if trick != "direct TLS"])
@pytest.mark.parametrize("listener", POOLERS, ids=_show)
def test_pooler_refuses(cluster: Cluster, listener: Listener, trick: str) -> None:
    """PgBouncer refuses the superuser before any password, whatever the database and options.

    Direct TLS is left out, because PgBouncer keeps waiting for an SSLRequest.
    """
    shown = _logins.parameters(cluster, listener) | _superuser(cluster.topology) | TRICKS[trick]
    answer = sqlstate.attempt(shown)
    expected = "unsupported startup parameter" if "options" in TRICKS[trick] else NO_ENTRY
    assert answer.code == sqlstate.PROTOCOL_VIOLATION
    assert re.match(expected, answer.words)


@pytest.mark.parametrize("spelling", [*SPELLINGS, "upper", "capitalized"])
@pytest.mark.parametrize("listener", DIRECT[::2], ids=_show)
def test_other_spellings_of_the_name_are_refused(
    cluster: Cluster, listener: Listener, spelling: str
) -> None:
    """A name that missed the superuser's reject line would reach the later lines."""
    login = _superuser(cluster.topology)
    name = login["user"]
    changed = {"upper": name.upper(), "capitalized": name.capitalize()}
    login["user"] = changed.get(spelling) or spelling.format(name)
    answer = sqlstate.attempt(_logins.parameters(cluster, listener) | login)
    assert (answer.code, "rejects" in answer.words) == (NOT_ALLOWED, True)


# --- A load balancer's stolen tunnel key, and a forged PROXY header ------------------------------

LOOPBACKS = ("127.0.0.1", "127.0.0.2", "::1", "::ffff:127.0.0.1", "::ffff:7f00:1", "::7f00:1")
# A connection through a load balancer may come from these addresses, or from one close to them.
NEIGHBOURS = [
    *((node, "pool") for node in (*PGBOUNCER, *HAPROXY)),
    *((node, "front") for node in HAPROXY),
    *((node, "pg") for node in HAPROXY),
]


@pytest.mark.parametrize("claimed", LOOPBACKS)
@pytest.mark.parametrize("pod", PG)
def test_claimed_loopback_does_not_reach_postgresql(
    cluster: Cluster, pod: str, claimed: str
) -> None:
    """pg_hba.conf admits the superuser on loopback, so the gateway must refuse that claim."""
    answer = _tunnel.attempt(cluster, pod, claimed, "postgres", dbname="postgres")
    assert answer.code == CUT


@pytest.mark.parametrize(("node", "network"), NEIGHBOURS)
@pytest.mark.parametrize("pod", PG)
def test_claimed_neighbour_is_refused(cluster: Cluster, pod: str, node: str, network: str) -> None:
    """The superuser is refused from the addresses that the gateway lets a load balancer claim."""
    claimed = str(cluster.topology.address(node, network))
    answer = _tunnel.attempt(cluster, pod, claimed, "postgres", dbname="postgres")
    assert answer.code == NOT_ALLOWED
    assert re.search(f'rejects connection for host "{claimed}"', answer.words)


@pytest.mark.parametrize("pod", PG)
def test_another_user_logs_in_through_the_same_tunnel(cluster: Cluster, pod: str) -> None:
    """This is the control for the refusals above."""
    answer = _tunnel.attempt(cluster, pod, "203.0.113.7", "monitoring", dbname="postgres")
    assert answer.code == ENTERED


# --- From other containers, and from the same pod by its network address ------------------------


def _refusal_from(topology: Topology, container: str, host: str, address: str, port: int) -> str:
    """Try a superuser login from a container, and return the error message."""
    login = _logins.login(topology.settings, "postgres")
    options = f"host={host} hostaddr={address} port={port} dbname=postgres sslmode=require"
    with pytest.raises(CitadelleError) as refused:
        postgres.psql(topology, container, login, f"{options} connect_timeout=5", "SELECT 1")
    return str(refused.value)


@pytest.mark.parametrize(("pod", "target"), list(itertools.product(PG, PG)))
def test_superuser_is_refused_from_the_address_of_any_pod(
    topology: Topology, pod: str, target: str
) -> None:
    """A compromised pod must not gain superuser access to the others."""
    address = str(topology.address(target, "pg"))
    words = _refusal_from(topology, pod, target, address, topology.settings.pg_port)
    assert f'rejects connection for host "{topology.address(pod, "pg")}"' in words


@pytest.mark.parametrize("pooler", PGBOUNCER)
@pytest.mark.parametrize("balancer", HAPROXY)
def test_pooler_s_place_is_refused(topology: Topology, pooler: str, balancer: str) -> None:
    """A compromised pooler must not become superuser through the load balancers."""
    address = str(topology.seen(balancer, "pool", pooler))
    words = _refusal_from(topology, pooler, balancer, address, topology.settings.haproxy_rw_port)
    # The pooler's filter sends it to the nearest load balancer.
    assert any(f'connection for host "{one}"' in words for one in topology.pooler_addresses())
    assert "pg_hba.conf rejects" in words


def test_etcd_reaches_no_postgresql(cluster: Cluster) -> None:
    """The gateway refuses a connection that claims an etcd member's address."""
    claims = [str(cluster.topology.address(node, "dcs")) for node in ETCD]
    answers = [_tunnel.attempt(cluster, PG[0], claim, "postgres") for claim in claims]
    assert {answer.code for answer in answers} == {CUT}
