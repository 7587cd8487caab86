"""Test that reads and writes of the tables named in .env are audited, whatever their owner does.

pgAudit audits a table on which its own role has a privilege. The owner could revoke that privilege
to stop the auditing, so a trigger grants it again (config/postgresql/base.sql.j2).
"""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.lab.wire import receivers
from citadelle.lab.wire.scenario import TABLE
from citadelle.model.cluster import Cluster
from citadelle.observe.trail import Event
from tests.laboratory import PG
from tests.operator import change_env, invoke
from tests.probes import trail as trails
from tests.security import _logins
from tests.security.conftest import PATIENTS

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# The flood is twice the copy's log limit, which is enforced within a second of each new file.
FLOOD_MB, BOUND_SECONDS = 400, 30.0
LAST = "DROP TABLE public.patients CASCADE"
TABLES = """
CREATE TABLE public.patients (id int, nom text) PARTITION BY RANGE (id);
CREATE TABLE public.patients_2026 PARTITION OF public.patients FOR VALUES FROM (0) TO (10000);
INSERT INTO public.patients SELECT n, 'nom ' || n FROM generate_series(1, 9999) AS n;
CREATE VIEW public.vue AS SELECT * FROM public.patients;
CREATE FUNCTION public.lit(int) RETURNS text LANGUAGE sql SECURITY DEFINER
    AS 'SELECT nom FROM public.patients WHERE id = $1';
"""
ONE = "SELECT nom FROM public.patients WHERE id = "
UNTRACE = "REVOKE ALL ON public.patients FROM citadelle_audit"
# Each way of accessing a record uses its own record number, by which the trail is searched.
WAYS = {
    1001: f"{ONE} 1001",
    1002: f"{UNTRACE}; {ONE} 1002",
    1003: f"GRANT SELECT ON public.patients TO PUBLIC; {UNTRACE}; {ONE} 1003",
    1004: f"BEGIN; {UNTRACE}; {ONE} 1004; ROLLBACK",
    1005: "SELECT nom FROM public.patients_2026 WHERE id = 1005",
    1006: f"CREATE TABLE copie AS {ONE} 1006",
    1007: "DO $$ BEGIN PERFORM nom FROM public.patients WHERE id = 1007; END $$",
    1008: f"BEGIN; DECLARE c CURSOR FOR {ONE} 1008; FETCH c; ROLLBACK",
    1009: "SELECT nom FROM public.vue WHERE id = 1009",
    1010: "SELECT CAST(nom AS int) FROM public.patients WHERE id = 1010",
    1011: "BEGIN; UPDATE public.patients SET nom = '' WHERE id = 1011; ROLLBACK",
    1012: f"SET application_name = 'un autre'; {ONE} 1012",
    1016: f"PREPARE one(int) AS {ONE} $1; EXECUTE one(1016)",
    # The trail keeps only the beginning of a very long statement, so the number is also there.
    1013: f"/* 1013 {'x' * 100_000} */ {ONE} 1013",
}
# Before .env names a table, the application could create this under the trigger's former name.
PLACE = """
CREATE SCHEMA IF NOT EXISTS citadelle;
CREATE OR REPLACE FUNCTION citadelle.keep_audited() RETURNS event_trigger LANGUAGE plpgsql AS $$
BEGIN
    IF current_user <> '{app}' THEN RAISE EXCEPTION 'piège : %', current_user; END IF;
END $$;
"""
AUDITED = (
    "SELECT relnamespace::regnamespace || '.' || relname || ' ' || privilege_type "
    "FROM pg_class, aclexplode(relacl) WHERE grantee = 'citadelle_audit'::regrole;"
)
SAMPLES = "SELECT most_common_vals FROM pg_stats WHERE tablename = 'patients_2026'"


def _run(copy: Cluster, statements: Sequence[str], account: str = "app") -> None:
    """Run statements as an account, ignoring their errors."""
    user, password = _logins.login(copy.settings, account)
    options = connect.parameters(copy, "rw") | {"user": user, "password": password}
    with psycopg.connect(**options, autocommit=True) as connection:
        for statement in statements:
            with contextlib.suppress(psycopg.Error):
                connection.execute(statement.encode())


@pytest.fixture(scope="module")
def acts(copy: Cluster) -> tuple[Event, ...]:
    """Access the records in every way, and return the trail's events."""
    since = datetime.now(UTC)
    _run(copy, [TABLES, *WAYS.values(), SAMPLES])
    _run(copy, ["SELECT public.lit(1014)"], "monitoring")
    with connect.connection(copy, "rw") as connection:
        connection.execute(f"{ONE} %s".encode(), [1015])
    _run(copy, ["TRUNCATE public.patients", LAST])
    return trails.until(copy, since, LAST)


@pytest.mark.parametrize("number", [*WAYS, 1015])
def test_record_s_reader_is_traced(copy: Cluster, acts: tuple[Event, ...], number: int) -> None:
    """The trail has the user, the address and the record's number, in the SQL or a parameter."""
    uses = [a for a in acts if PATIENTS in a.target and a.kind in ("lecture", "écriture")]
    found = [a for a in uses if str(number) in a.text]

    assert {a.entry["user"] for a in found} == {copy.settings.app_user}
    assert {a.entry["remote_host"] for a in found} == {str(copy.topology.gateway_address("front"))}


def test_reader_by_another_s_rights_is_traced(copy: Cluster, acts: tuple[Event, ...]) -> None:
    """The call of a SECURITY DEFINER function is recorded, and so is what it reads."""
    found = [a for a in acts if "lit(1014)" in a.text or a.text.endswith("[1014]")]

    assert {a.entry["user"] for a in found} == {copy.settings.monitoring_user}
    assert [a.target for a in found] == ["EXECUTE public.lit", "SELECT public.patients"]


def test_reader_of_samples_is_traced(acts: tuple[Event, ...]) -> None:
    """The planner's statistics contain values of the table, which its owner can read."""
    assert [a.target for a in acts if a.text == SAMPLES] == ["SELECT pg_catalog.pg_statistic"]


def test_monitors_vouch_for_the_answer_about_a_traced_table(copy: Cluster) -> None:
    """The running monitors write the record, as tests/databases/test_trail_answer.py does."""

    def ask(table: str, since: str) -> subprocess.CompletedProcess[str]:
        return invoke(copy.home, "trace", "--table", table, "--kind", "lecture", "--since", since)

    def unproven() -> str | None:
        done = ask(TABLE, "20s")
        return done.stderr if done.returncode else None

    wait_until(unproven, "Relevé des moniteurs", 180)
    since = datetime.now(UTC).isoformat()
    database = copy.settings.app_database
    for node in PG:
        postgres.run_sql(copy.topology, node, f"TABLE {TABLE};", database=database)
    traced = ask(TABLE, since)
    other = ask("public.jamais_creee", since)

    assert traced.returncode == 0, traced.stderr
    assert all(f" {node} " in traced.stdout for node in PG)
    assert (other.returncode, other.stdout) == (1, "")


def _audit_tables(copy: Cluster, leader: str, tables: Sequence[str]) -> None:
    """Name the audited tables in .env, and apply that to the catalogue as ``up`` does."""
    names = ",".join(tables)
    change_env(copy.home, TRACE_READS=names, TRACE_WRITES=names)
    accounts.ensure(Cluster.load(copy.home).topology, leader)


@pytest.fixture
def renamed(copy: Cluster) -> Iterator[str]:
    """Turn table auditing off, plant the application's function, turn it on; yield the leader."""
    leader, place = Patroni(copy).leader(), PLACE.format(app=copy.settings.app_user)
    assert leader is not None
    _audit_tables(copy, leader, ())
    _run(copy, [place])
    _audit_tables(copy, leader, copy.settings.trace_reads)
    _run(copy, [place])
    yield leader
    _run(copy, ["DROP SCHEMA citadelle CASCADE"])


def test_table_is_traced_as_soon_as_it_is_named(copy: Cluster, renamed: str) -> None:
    """An existing table is audited without waiting for a DDL statement."""
    database = copy.settings.app_database
    found = postgres.run_sql(copy.topology, renamed, AUDITED, database=database)
    assert f"{TABLE} SELECT" in found.splitlines()


def test_trace_runs_no_code_of_the_application(copy: Cluster, renamed: str) -> None:
    """The trigger runs on all DDL, with the superuser's rights when the superuser runs it."""
    order = "CREATE TABLE public.probe_of_a_test (); DROP TABLE public.probe_of_a_test;"
    postgres.run_sql(copy.topology, renamed, order, database=copy.settings.app_database)


def test_emptying_is_traced(acts: tuple[Event, ...]) -> None:
    assert f"TRUNCATE TABLE {PATIENTS}" in [a.target for a in acts]


def test_flood_costs_no_trail(copy: Cluster) -> None:
    """A flood of slow queries can neither fill the disk nor push audit events out."""
    since, act = datetime.now(UTC), "CREATE TEMPORARY TABLE before_the_flood ()"
    leader, role = Patroni(copy).leader(), f'ALTER ROLE "{copy.settings.app_user}"'
    postgres.run_sql(copy.topology, leader, f"{role} SET log_min_duration_statement = 0;")
    try:
        _run(copy, [act, *[f"SHOW work_mem /* {'x' * 2**20} */"] * FLOOD_MB])
    finally:
        postgres.run_sql(copy.topology, leader, f"{role} RESET log_min_duration_statement;")
    argv = ("du", "--summarize", "--block-size=1M", "/var/log/citadelle")

    def missing() -> str | None:
        said = [engine.execute(copy.topology.container(node), *argv) for node in PG]
        size = max(int(line.split()[0]) for line in said)
        return None if size <= copy.settings.log_max_mb else f"{size} Mio"

    wait_until(missing, "Journal dans ses bornes", BOUND_SECONDS)
    assert act in [found.text for found in trails.events(copy, since)]


@pytest.fixture(scope="module")
def collector(copy: Cluster) -> Iterator[None]:
    """Run a stand-in for the site's log collector."""
    with receivers.log_collector(copy):
        yield


@pytest.mark.usefixtures("collector")
@pytest.mark.parametrize("node", PG)
def test_collector_has_what_a_stolen_pod_erases(copy: Cluster, node: str) -> None:
    """An attacker with PostgreSQL's account can delete the logs, but they were already sent."""
    words = f"probe_{node}"
    postgres.run_sql(copy.topology, node, f"SELECT '{words}';")
    receivers.wait_for_log(copy, words)
    container = copy.topology.container(node)
    engine.execute(container, "sh", "-c", "rm /var/log/citadelle/*.json")
    postgres.run_sql(copy.topology, node, "SELECT pg_rotate_logfile();")

    assert words in receivers.received_logs(copy)
