"""Test that the superuser logs in only from its container, with the credentials each path needs."""

from __future__ import annotations

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.topology import Topology
from tests.probes import postgres
from tests.target import PG

TLS = "SELECT current_user, version FROM pg_stat_ssl WHERE pid = pg_backend_pid()"


def _loopback(topology: Topology, node: str, password: str, sslmode: str = "verify-full") -> str:
    s = topology.settings
    options = f"host=127.0.0.1 port={s.pg_port} dbname=postgres sslmode={sslmode}"
    options += " sslrootcert=/etc/citadelle/tls/ca-server.crt"
    return postgres.psql(topology, node, (s.postgres_user, password), options, TLS)


@pytest.mark.parametrize("node", PG)
def test_logs_in_on_the_socket(topology: Topology, node: str) -> None:
    """The container's account is mapped to the superuser, with no password."""
    user = topology.settings.postgres_user
    assert postgres.rows(topology, node, "SELECT current_user;") == [user]


@pytest.mark.parametrize("node", PG)
def test_logs_in_on_loopback_with_password_and_verified_tls(topology: Topology, node: str) -> None:
    password = topology.settings.postgres_password.reveal()
    expected = f"{topology.settings.postgres_user}|TLSv1.3"
    assert _loopback(topology, node, password) == expected


@pytest.mark.parametrize("node", PG)
def test_loopback_wants_the_password(topology: Topology, node: str) -> None:
    """An attacker who reaches the loopback interface must still authenticate."""
    with pytest.raises(CitadelleError, match="password authentication failed"):
        _loopback(topology, node, "wrong-password-of-a-test")


@pytest.mark.parametrize("node", PG)
def test_loopback_wants_tls(topology: Topology, node: str) -> None:
    password = topology.settings.postgres_password.reveal()
    with pytest.raises(CitadelleError, match="no encryption"):
        _loopback(topology, node, password, sslmode="disable")


@pytest.mark.parametrize("kind", ["app", "monitoring", "pgbouncer_auth", "rewind"])
def test_no_other_role_by_the_socket(topology: Topology, leader: str, kind: str) -> None:
    """A program in the container must not be able to log in as these roles on the socket."""
    s = topology.settings
    argv = ["psql", "--host=/run/postgresql", f"--port={s.pg_port}", "--dbname=postgres"]
    user = getattr(s, f"{kind}_user")
    with pytest.raises(CitadelleError, match=r"pg_hba\.conf rejects"):
        engine.execute(topology.container(leader), *argv, f"--username={user}", "--command=")
