"""Test every rule of pg_hba.conf as PostgreSQL parsed it, on every node."""

from __future__ import annotations

import pytest

from citadelle.model.topology import Topology
from tests.probes import postgres
from tests.target import PG

pytestmark = pytest.mark.parametrize("node", PG)
# The allowed line types and methods: SCRAM over TLS, peer on the socket, or a rejection.
ALLOWED = {
    "hostssl scram-sha-256",
    "hostssl reject",
    "local peer",
    "local reject",
    "hostnossl reject",
}


def _rows(topology: Topology, node: str, columns: str, where: str = "true") -> list[str]:
    sql = f"SELECT {columns} FROM pg_hba_file_rules WHERE {where} ORDER BY rule_number;"  # noqa: S608  # ours
    return postgres.rows(topology, node, sql)


def test_no_line_in_error(topology: Topology, node: str) -> None:
    """With one invalid line, PostgreSQL keeps its old rules or does not start."""
    assert _rows(topology, node, "line_number", "error IS NOT NULL") == []


def test_only_strong_authentication_methods_are_used(topology: Topology, node: str) -> None:
    """No line uses trust, password, md5, ident or cert, and TCP always requires TLS."""
    directory = {"hostssl ldap"} if topology.settings.catalog.ldap_accounts else set()
    assert set(_rows(topology, node, "type || ' ' || auth_method")) <= ALLOWED | directory


def test_clear_text_is_refused_for_all(topology: Topology, node: str) -> None:
    """One line refuses every connection without TLS, for every role and every address."""
    row = "database::text || user_name::text || address || auth_method"
    assert _rows(topology, node, row, "type = 'hostnossl'") == ["{all}{all}allreject"]


def test_last_line_refuses_all(topology: Topology, node: str) -> None:
    """A connection that matches no other line is rejected explicitly."""
    row = "type || database::text || user_name::text || address || auth_method"
    assert _rows(topology, node, row)[-1] == "hostssl{all}{all}allreject"


def test_superuser_has_three_lines(topology: Topology, node: str) -> None:
    """The superuser is allowed on the socket and on loopback, and rejected everywhere else."""
    user = topology.settings.postgres_user
    row = "type || ' ' || coalesce(address, '') || ' ' || auth_method"
    expected = ["local  peer", "hostssl 127.0.0.1 scram-sha-256", "hostssl all reject"]
    assert _rows(topology, node, row, f"'{user}' = ANY (user_name)") == expected


def test_replication_comes_from_pods_only(topology: Topology, node: str) -> None:
    """Replication needs a pod's address and a certificate issued to the role's name."""
    where = "'replication' = ANY (database) AND type = 'hostssl' AND auth_method <> 'reject'"
    expected = [f"{topology.address(peer, 'pg')} {{clientcert=verify-full}}" for peer in PG]
    assert _rows(topology, node, "address || ' ' || options::text", where) == expected
