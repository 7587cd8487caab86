"""Test that the audit trail records the actions of an evasive user and cannot be forged.

By default it records definitions, roles, privileges and refusals, and everything that a superuser
does. The tables that .env names are tested in test_trail_tables.py.
"""

from __future__ import annotations

import contextlib
import secrets
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import psycopg
import pytest

from citadelle.clients import connect, engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe.trail import Event
from tests.operator import invoke
from tests.probes import application, workstation
from tests.probes import trail as trails
from tests.target import PG, PGBOUNCER

# This names the table, and tells these sessions from those of the site's applications.
NAME = f"throwaway_{secrets.token_hex(8)}"
TABLE = f"public.{NAME}"
LAST = f"DROP TABLE {TABLE}"
# The application runs these in order. Each maps to its kind in the trail and the text quoted.
ACTS = {
    f"CREATE TABLE {TABLE} (x int)": ("définition", "CREATE TABLE"),
    f'GRANT SELECT ON {TABLE} TO "{{role}}"': ("droit", "GRANT SELECT"),
    f"DO $$ BEGIN EXECUTE 'GRANT UPDATE ON {TABLE} TO {{role}}'; END $$": ("droit", "GRANT UPDATE"),
    f"BEGIN; ALTER TABLE {TABLE} ADD y int; ROLLBACK": ("définition", "ALTER TABLE"),
    "SELECT rolpassword FROM pg_authid": ("refus", "permission denied"),
    "SET ROLE pg_read_all_data": ("refus", "permission denied"),
    LAST: ("définition", LAST),
}
FORGED = "AUDIT: SESSION,1,1,ROLE,GRANT,,,GRANT forged TO me,<none>"
# These statements are either refused or rolled back.
PASSWORDS = (
    "BEGIN; ALTER ROLE \"{role}\" PASSWORD '{secret}'; ROLLBACK",
    "CREATE TEMPORARY TABLE t (); BEGIN; ALTER ROLE \"{role}\" PASSWORD '{secret}'; ROLLBACK",
    "ALTER ROLE \"{role}\" PASSWORD '{secret}' SUPERUSER",
    "ALTER ROLE \"{role}\" PASSWORD '{secret}' WRONG",
    "BEGIN; SELECT 1/0; ALTER ROLE \"{role}\" PASSWORD '{secret}'; ROLLBACK",
)
# The primary's clock may be behind this machine's.
CLOCK_MARGIN = timedelta(seconds=5)
# If this user name were logged unescaped, its second line would look like a log entry.
BREAKOUT = "x\n2026-01-01 00:00:00 UTC LOG:  forged\x1b[2J"


@dataclass(frozen=True)
class Trail:
    """The recorded events, and the ``marker`` that identifies the superuser's query."""

    acts: tuple[Event, ...]
    marker: str


def _try(cluster: Cluster, *statements: str) -> None:
    """Run statements as the application, ignoring their errors."""
    parameters = connect.parameters(cluster, application.service(cluster))
    with psycopg.connect(**parameters, application_name=NAME, autocommit=True) as connection:
        for statement in statements:
            with contextlib.suppress(psycopg.Error):
                connection.execute(statement.encode())
            if connection.info.transaction_status:
                connection.execute("ROLLBACK")


@pytest.fixture(scope="module")
def trail(cluster: Cluster) -> Trail:
    """Run all the statements, then read the trail."""
    since, marker = datetime.now(UTC) - CLOCK_MARGIN, secrets.token_hex(8)
    leader = Patroni(cluster).leader()
    assert leader is not None
    postgres.run_sql(cluster.topology, leader, f"/* {marker} */ TABLE pg_authid;")
    role = cluster.settings.monitoring_user
    forge = f"DO $$ BEGIN RAISE LOG '{FORGED}'; END $$"
    _try(cluster, forge, *(statement.format(role=role) for statement in ACTS))
    return Trail(trails.until(cluster, since, LAST), marker)


@pytest.mark.parametrize("statement", ACTS, ids=lambda statement: statement.replace(NAME, "t"))
def test_act_is_traced(cluster: Cluster, trail: Trail, statement: str) -> None:
    """The user, database and address are recorded, even for undone, refused or nested SQL.

    Through PgBouncer, the client's address follows its application name.
    """
    kind, words = ACTS[statement]
    own = [a for a in trail.acts if str(a.entry.get("application_name")).startswith(NAME)]
    (act,) = [a for a in own if a.kind == kind and words in f"{a.text} {a.target}"][:1]
    s, entry = cluster.settings, act.entry
    pooled = entry["application_name"].partition(" - ")[2].rpartition(":")[0]
    client = pooled or entry["remote_host"]
    assert (entry["user"], entry["dbname"]) == (s.app_user, s.app_database)
    if s.pooling == "strict" and s.pgbouncer_client_address == "non":
        assert client in map(str, cluster.topology.pooler_addresses())
    else:
        assert client in {workstation.address(cluster, node) for node in cluster.haproxy}


def test_superuser_is_traced_whole(topology: Topology, trail: Trail) -> None:
    """Even the superuser's reads are recorded, such as that of the password catalogue."""
    (act,) = [a for a in trail.acts if trail.marker in a.text]

    assert (act.entry["user"], act.kind) == (topology.settings.postgres_user, "lecture")
    assert "pg_catalog.pg_authid" in act.target


def test_queries_of_patroni_are_not_in_the_trail(trail: Trail) -> None:
    """Patroni runs several a second on every node, which would make up most of the trail."""
    names = [str(act.entry.get("application_name")) for act in trail.acts]

    assert [name for name in names if name.startswith("Patroni")] == []


def test_forged_audit_line_is_not_in_the_trail(trail: Trail) -> None:
    """Any role can log "AUDIT:", but only real entries name pgAudit's code as their source."""
    assert [act for act in trail.acts if "forged" in act.text] == []


def test_roles_can_change_only_harmless_log_settings(topology: Topology, leader: str) -> None:
    """This fails if a later PostgreSQL or pgAudit lets any role change another one."""
    sql = "SELECT name FROM pg_settings WHERE context = 'user' AND name ~ '^(log_|pgaudit)'"
    found = postgres.run_sql(topology, leader, f"{sql};").split()

    assert found == ["log_parameter_max_length_on_error"]  # values that an error may quote


@pytest.mark.disposable(reason="It alters the application's role, and reads the whole log.")
def test_no_password_is_written(cluster: Cluster, leader: str) -> None:
    """A password sent in clear text appears neither in the trail nor in a logged error."""
    since, secret, last = datetime.now(UTC), secrets.token_hex(16), f"t_{secrets.token_hex(8)}"
    role = cluster.settings.app_user
    orders = [order.format(role=role, secret=secret) for order in PASSWORDS]
    postgres.run_sql(cluster.topology, leader, f"{orders[0]};")
    _try(cluster, *orders, f"CREATE TEMPORARY TABLE {last} ()")
    acts = trails.until(cluster, since, f"CREATE TEMPORARY TABLE {last} ()")
    container = cluster.topology.container(leader)
    written = engine.execute(container, "sh", "-c", "cat /var/log/citadelle/*")

    assert len([act for act in acts if "PASSWORD <REDACTED>" in act.text]) > 1
    assert (last in written, secret in written) == (True, False)


@pytest.mark.parametrize("service", ["rw", "ro", "pooled"])
@pytest.mark.disposable(reason="A site's traffic would push its line out of the log's tail.")
def test_user_s_name_forges_no_line(cluster: Cluster, service: str) -> None:
    """The name must not send escape sequences to the reader's terminal either."""
    with pytest.raises(psycopg.OperationalError):
        psycopg.connect(**connect.parameters(cluster, service) | {"user": BREAKOUT})
    nodes = PGBOUNCER if service == "pooled" else PG
    said = "".join(invoke(cluster.home, "logs", "--node", node).stdout for node in nodes)
    lines = [line.partition("| ")[2] for line in said.split("\n")]

    # PgBouncer does not log the name of an unknown user.
    assert ("forged" in said) is (service != "pooled")
    assert "\x1b" not in said
    assert [line for line in lines if line.startswith("2026-01-01")] == []
