"""Test that the audit detects each line that must not be in pg_hba.conf."""

from __future__ import annotations

import json

import pytest

from citadelle.audit.controls import hba
from citadelle.base.errors import CitadelleError
from citadelle.model.cluster import Cluster
from tests.laboratory import PG
from tests.unit import factory

TOPOLOGY = factory.topology()
S = TOPOLOGY.settings
POD, POOLER = TOPOLOGY.address("pg1", "pg"), TOPOLOGY.address("pgbouncer1", "pool")
HOST = "255.255.255.255"
PROVEN = f"{HOST}|scram-sha-256|clientcert=verify-full"
# These rules follow config/postgresql/pg_hba.conf.j2, as PostgreSQL reports them.
GOOD = [
    f"local|all|{S.postgres_user}|||peer|map=serveur",
    f"hostssl|all|{S.postgres_user}|127.0.0.1|{HOST}|scram-sha-256|",
    f"hostssl|all|{S.postgres_user}|all||reject|",
    "local|all|all|||reject|",
    "hostnossl|all|all|all||reject|",
    f"hostssl|replication|{S.replicator_user}|{POD}|{PROVEN}",
    "hostssl|replication|all|all||reject|",
    f"hostssl|postgres|{S.rewind_user},{S.replicator_user}|{POD}|{PROVEN}",
    f"hostssl|all|{S.rewind_user},{S.replicator_user}|all||reject|",
    f"hostssl|postgres|{S.pgbouncer_auth_user}|{POOLER}|{PROVEN}",
    f"hostssl|all|{S.pgbouncer_auth_user}|all||reject|",
    f"hostssl|{S.app_database}|{S.app_user}|all||scram-sha-256|",
    "hostssl|all|all|all||reject|",
]
EVERYBODY = "hostssl|all|all|10.0.0.0|255.0.0.0|scram-sha-256|"


def _row(line):
    columns = enumerate(line.split("|"))
    return json.dumps([one.split(",") if at in (3, 4, 8) else one for at, one in columns])


def faults(
    monkeypatch: pytest.MonkeyPatch, lines: list[str], error: str = "", unread: str = ""
) -> set[str]:
    """Return the controls that fail on a file of these lines; the first may be in error.

    ``unread`` is the node that did not read its file again.
    """
    rows = [_row(f"{n}|{'' if n > 1 else error}|{line}") for n, line in enumerate(lines, 1)]

    def sql(_cluster: Cluster, node: str, query: str) -> tuple[str, ...]:
        if query == hba.NOT_RELOADED:
            return ("pg_hba.conf changé",) if node == unread else ("",)
        return tuple(rows)

    monkeypatch.setattr(hba, "sql", sql)
    cluster = factory.cluster()
    return {c.identifier for c in hba.CONTROLS if not c.check(cluster).ok}


def test_our_file_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    assert faults(monkeypatch, GOOD) == set()


@pytest.mark.parametrize(
    ("line", "place", "control"),
    [
        ("host|app|app|all||scram-sha-256|", 0, "PG-01"),
        ("hostnossl|app|app|all||trust|", 0, "PG-01"),
        ("hostgssenc|app|app|all||scram-sha-256|", 0, "PG-01"),
        ("hostssl|app|app|all||md5|", 0, "PG-02"),
        ("hostssl|app|app|all||password|", 0, "PG-02"),
        ("hostssl|app|app|all||trust|", 0, "PG-02"),
        ("local|app|app|||trust|", 0, "PG-02"),
        (EVERYBODY, 0, "PG-03"),
        (f"hostssl|postgres|{S.postgres_user}|{POD}|{PROVEN}", 2, "PG-03"),
        (f"hostssl|replication|{S.postgres_user}|{POD}|{PROVEN}", 5, "PG-03"),
        ("hostssl|all|+admins|all||scram-sha-256|", 0, "PG-03"),
        (f"hostssl|undeclared|{S.postgres_user}|all||scram-sha-256|", 0, "PG-03"),
        (f"hostssl|undeclared|{S.rewind_user}|all||scram-sha-256|", 0, "PG-04"),
        (f"hostssl|postgres|{S.rewind_user}|all||scram-sha-256|", 0, "PG-04"),
        (f"hostssl|all|{S.replicator_user}|{POD}|{HOST}|scram-sha-256|", 0, "PG-04"),
        (f"hostssl|postgres|{S.rewind_user}|{POD}|255.255.255.0|scram-sha-256|", 0, "PG-04"),
        (EVERYBODY, 9, "PG-04"),
        ("local|all|app|||peer|", 0, "PG-05"),
        ("hostssl|app|app|all||scram-sha-256|", len(GOOD), "PG-06"),
    ],
)
def test_one_line_more_is_seen(
    monkeypatch: pytest.MonkeyPatch, line: str, place: int, control: str
) -> None:
    """A permissive line fails its control, wherever it is in the file."""
    assert control in faults(monkeypatch, [*GOOD[:place], line, *GOOD[place:]])


@pytest.mark.parametrize("place", [2, 8, 10])
def test_line_behind_a_refusal_opens_nothing(monkeypatch: pytest.MonkeyPatch, place: int) -> None:
    """PostgreSQL stops at the first matching line, so a line after a reject has no effect."""
    behind = [*GOOD[:-1], EVERYBODY, GOOD[-1]]
    assert faults(monkeypatch, behind) == set()
    without = [line for n, line in enumerate(behind) if n != place]
    assert faults(monkeypatch, without) != set()


def test_line_in_error_is_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    """PostgreSQL would keep its previous rules, or fail to start."""
    assert "PG-06" in faults(monkeypatch, ["||||||", *GOOD], error="invalid IP address")


@pytest.mark.parametrize("node", PG)
def test_file_that_was_not_read_is_seen(monkeypatch: pytest.MonkeyPatch, node: str) -> None:
    """A correct file proves nothing if the server still runs with the previous one."""
    assert faults(monkeypatch, GOOD, unread=node) == {c.identifier for c in hba.CONTROLS}
    assert not hba.LDAP_CONTROL.check(factory.cluster()).ok


def test_empty_file_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    """A control that read nothing must not pass."""
    with pytest.raises(CitadelleError, match="rien n'a été lu"):
        faults(monkeypatch, [])


def test_each_node_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """One permissive node is enough for an attacker."""
    bad = GOOD[:-1]

    def sql(_cluster: Cluster, node: str, query: str) -> tuple[str, ...]:
        lines = (bad if node == PG[-1] else GOOD) if query == hba.QUERY else ()
        return tuple(_row(f"1||{line}") for line in lines)

    monkeypatch.setattr(hba, "sql", sql)
    (control,) = [c for c in hba.CONTROLS if c.identifier == "PG-06"]
    finding = control.check(factory.cluster())
    assert finding.seen == f"{PG[-1]} : la dernière ligne ne refuse pas tout"


@pytest.mark.parametrize(
    ("line", "ok"),
    [
        (f"hostssl|app|app|10.209.65.31|{HOST}|scram-sha-256|clientcert=verify-ca", True),
        ("hostssl|app|app|192.0.2.0|255.255.255.0|scram-sha-256|", True),
        (f"hostssl|app|app|10.209.65.32|{HOST}|scram-sha-256|", False),
        ("hostssl|app|app|samenet||scram-sha-256|", False),
        (EVERYBODY, False),
    ],
)
def test_load_balancer_needs_a_certificate(monkeypatch, line, ok):
    """Lines after those that reject the load balancers' addresses are ignored."""
    closed = [f"hostssl|all|all|{one}|{HOST}|reject|" for one in TOPOLOGY.balancer_addresses()]
    faults(monkeypatch, [*GOOD[:-2], line, *closed, *GOOD[-2:]])

    assert hba.BALANCERS_CONTROL.check(factory.cluster()).ok == ok
