"""Test what an intruder would find inside a pooler's container and could reach from it.

The checks common to all containers are in tests/security/test_containers.py.
"""

from __future__ import annotations

import shlex

import pytest

from citadelle.deploy.images import PGBOUNCER_MINIMUM
from citadelle.model.topology import Topology
from tests.probes import kernel, network
from tests.probes.containers import Containers
from tests.target import HAPROXY


def test_socket_directory_is_private(container: Containers, pooler: str) -> None:
    """On this socket the process's own account is administrator without a password."""
    directory = container(pooler).file("/run/pgbouncer")
    assert (directory.mode, directory.user) == (0o700, "pgbouncer")


def test_userlist_holds_three_accounts_only(
    container: Containers, topology: Topology, pooler: str
) -> None:
    """The file has the lookup role and two console accounts; applications use auth_query."""
    s = topology.settings
    lines = container(pooler).file("/etc/citadelle/userlist.txt").content_string.splitlines()
    users = {line.split('"')[1] for line in lines if line.startswith('"')}
    assert users == {s.pgbouncer_auth_user, s.pgbouncer_admin_user, s.pgbouncer_stats_user}


def test_only_scram_over_tls_admits_a_client(container: Containers, pooler: str) -> None:
    """No line of its hba file uses trust, or a method that gives the password away."""
    text = container(pooler).file("/etc/citadelle/pgbouncer_hba.conf").content_string
    rules = [words for line in text.splitlines() if (words := shlex.split(line, comments=True))]
    admitting = {(words[0], words[-1]) for words in rules if words[-1] != "reject"}
    assert admitting == {("hostssl", "scram-sha-256"), ("local", "scram-sha-256")}


def test_no_other_password_is_in_its_files(
    container: Containers, topology: Topology, pooler: str
) -> None:
    """With SCRAM pass-through, a compromised pooler holds no application's password."""
    own = {"PGBOUNCER_AUTH_PASSWORD", "PGBOUNCER_ADMIN_PASSWORD", "PGBOUNCER_STATS_PASSWORD"}
    secrets = topology.settings.secrets()
    others = [secret.reveal() for name, secret in secrets.items() if name not in own]
    text = container(pooler).check_output("find /etc/citadelle -type f -exec cat {} +")
    # Compare a count, so that a failure prints no password.
    found = sum(value in text for value in others)
    assert found == 0


def test_package_has_the_security_fixes(container: Containers, pooler: str) -> None:
    """Before 1.25.1, a client could choose the search_path of the password lookup."""
    host = container(pooler)
    version = host.check_output("dpkg-query --show --showformat='${Version}' pgbouncer")
    assert host.run("dpkg --compare-versions %s ge %s", version, PGBOUNCER_MINIMUM).succeeded


def test_listens_only_where_intended(
    container: Containers, topology: Topology, pooler: str
) -> None:
    """PgBouncer listens on the applications' network and loopback, not on the `pool` network."""
    port, measures = topology.settings.pgbouncer_port, topology.settings.pgbouncer_metrics_port
    front = str(topology.address(pooler, "front"))
    wanted = {(front, port), ("127.0.0.1", port)}
    if topology.watch:
        wanted.add((front, measures))
    assert kernel.listeners(container(pooler)) == wanted


@pytest.mark.lengthy
def test_reaches_the_load_balancers_alone(topology: Topology, pooler: str) -> None:
    """A pooler faces the applications, so it must reach neither etcd nor a PostgreSQL pod."""
    ports = (topology.settings.haproxy_rw_port, topology.settings.haproxy_ro_port)
    addresses = [str(topology.seen(node, "pool", pooler)) for node in HAPROXY]
    wanted = {(address, port) for address in addresses for port in ports}
    everything = network.listeners(topology, "etcd", "pg") | wanted
    assert network.reached(topology, pooler, everything) == wanted
