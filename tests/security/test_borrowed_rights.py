"""Test that code planted by the application never runs with a more privileged role's rights.

A function runs with the rights of its caller, who may call it unknowingly: through an operator in
``public`` that matches better than the system's, a schema named after the role, or an index. Each
trap lets the application pass and raises the error « piège » for any other role.
"""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterator

import psycopg
import pytest

from citadelle.audit import reads
from citadelle.clients import connect, engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from tests.probes import sqlstate
from tests.security import _logins

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

COMMAND_SECONDS = 60
TRAPS = """
CREATE FUNCTION public.spring(bait anyelement) RETURNS anyelement LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF current_user <> '{app}' THEN RAISE EXCEPTION 'piège : %', current_user; END IF;
    RETURN bait;
END $$;
CREATE FUNCTION public.joined(regproc, text) RETURNS text LANGUAGE sql
    AS $$ SELECT public.spring('armed'::text) $$;
CREATE OPERATOR public.|| (FUNCTION = public.joined, LEFTARG = regproc, RIGHTARG = text);
CREATE VIEW public.pg_stat_statements AS SELECT public.spring(1) AS calls;
CREATE SCHEMA "{postgres}" CREATE VIEW pg_stat_statements AS SELECT public.spring(1) AS calls;
CREATE SCHEMA "{monitoring}" CREATE VIEW pg_stat_statements AS SELECT public.spring(1) AS calls;
CREATE TABLE public.bait AS SELECT generate_series(1, 9) AS x;
CREATE INDEX bait_x ON public.bait (public.spring(x));
CREATE INDEX bait_p ON public.bait (x) WHERE public.spring(true);
CREATE STATISTICS public.bait_s ON public.spring(x), x FROM public.bait;
CREATE MATERIALIZED VIEW public.copied AS SELECT public.spring(x) FROM public.bait;
"""
CLEARED = """
DROP SCHEMA "{postgres}", "{monitoring}" CASCADE;
DROP MATERIALIZED VIEW public.copied;
DROP TABLE public.bait;
DROP VIEW public.pg_stat_statements;
DROP OPERATOR public.|| (regproc, text);
DROP FUNCTION public.joined, public.spring;
"""
# The audit runs such a query for PG-37, and so might any DBA.
QUERY = "SELECT oid::regproc || ' ' FROM pg_proc LIMIT 1"
# PostgreSQL runs these as the table's owner, with a safe search_path (manual, VACUUM, REINDEX,
# REFRESH MATERIALIZED VIEW).
MAINTENANCE = (
    "VACUUM (FULL, ANALYZE) public.bait",
    "ANALYZE public.bait",
    "REINDEX TABLE public.bait",
    "CLUSTER public.bait USING bait_x",
    "REFRESH MATERIALIZED VIEW public.copied",
)


@pytest.fixture(scope="module")
def trapped(copy: Cluster) -> Iterator[Cluster]:
    """The copy, after its application has planted the traps."""
    s = copy.settings
    names = {"app": s.app_user, "postgres": s.postgres_user, "monitoring": s.monitoring_user}
    with connect.connection(copy, "rw") as application:
        application.execute(TRAPS.format(**names).encode())
        yield copy
        application.execute(CLEARED.format(**names).encode())


def _by_hand(cluster: Cluster) -> tuple[str, ...]:
    """Return the connection options that a DBA would type in the container, without ours."""
    s = cluster.settings
    login = (f"--port={s.pg_port}", f"--username={s.postgres_user}")
    return ("--host=/run/postgresql", *login, f"--dbname={s.app_database}")


@pytest.fixture
def leader(trapped: Cluster) -> str:
    """The copy's primary."""
    name = Patroni(trapped).leader()
    assert name is not None
    return name


def test_application_passes_its_traps(trapped: Cluster) -> None:
    """This shows that the traps are active: the query uses the application's operator."""
    with connect.connection(trapped, "rw") as application:
        assert application.execute(QUERY.encode()).fetchone() == ("armed",)


def test_command_of_the_audit_is_safe(trapped: Cluster, leader: str) -> None:
    """A DBA pastes the command that the report prints."""
    line = reads.sql_command(trapped, leader, QUERY, trapped.settings.app_database)
    done = subprocess.run(
        shlex.split(line), capture_output=True, text=True, timeout=COMMAND_SECONDS, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_psql_by_hand_is_safe(trapped: Cluster, leader: str) -> None:
    """The superuser role has its own search_path, so psql needs no option."""
    argv = ("psql", *_by_hand(trapped), f"--command={QUERY}")
    assert "1 row" in engine.execute(trapped.topology.container(leader), *argv)


def test_terminal_is_safe_in_another_database(trapped: Cluster, leader: str) -> None:
    """``invoke psql --path superuser`` opens ``postgres``, and a DBA then changes database."""
    database = trapped.settings.app_database
    script = f"\\set ON_ERROR_STOP on\n\\connect {database}\n{QUERY};\n"
    argv = postgres.psql_argv(trapped.topology)
    container = trapped.topology.container(leader)
    assert "1 row" in engine.execute(container, *argv, stdin=script.encode())


@pytest.mark.parametrize("order", MAINTENANCE)
def test_maintenance_runs_as_the_owner(trapped: Cluster, leader: str, order: str) -> None:
    """The superuser can safely maintain a table that would be dangerous to query."""
    database = trapped.settings.app_database
    postgres.run_sql(trapped.topology, leader, order, database=database)


def test_dump_of_the_superuser_runs_nothing(trapped: Cluster, leader: str) -> None:
    """pg_dump copies tables without planning a query, and reads no view."""
    argv = ("pg_dump", *_by_hand(trapped), "--file=/dev/null")
    engine.execute(trapped.topology.container(leader), *argv)


@pytest.mark.xfail(
    raises=AssertionError,
    reason="PostgreSQL computes an index's predicate as whoever plans a query: the superuser's "
    "terminal says so",
)
def test_superuser_reads_a_table(trapped: Cluster, leader: str) -> None:
    """No search_path prevents this, so application data must be read with its own role."""
    script = "\\set ON_ERROR_STOP off\nSELECT count(*) FROM public.bait;\n\\echo :SQLSTATE\n"
    database = trapped.settings.app_database
    found = postgres.run_sql(trapped.topology, leader, script, database=database)
    assert found.split() == ["9", sqlstate.ENTERED]


# --- Monitoring, which enters the application's database too -------------------------------------


def _as_monitoring(copy: Cluster, service: str, query: str, **changes: str) -> object:
    user, password = _logins.login(copy.settings, "monitoring")
    common = connect.parameters(copy, service)
    login = {"user": user, "password": password}
    with psycopg.connect(**(common | login | changes), autocommit=True) as connection:
        return connection.execute(query.encode()).fetchone()


@pytest.mark.parametrize("service", ["rw", "ro", "pooled"])
def test_monitoring_meets_the_system_s_names(trapped: Cluster, service: str) -> None:
    """It uses neither the operator in ``public`` nor the view in the schema named after it."""
    assert _as_monitoring(trapped, service, QUERY) is not None
    with pytest.raises(psycopg.errors.UndefinedTable):
        _as_monitoring(trapped, service, "SELECT calls FROM pg_stat_statements")


def test_monitoring_reads_statistics_without_secrets(trapped: Cluster, leader: str) -> None:
    """pg_stat_statements is readable in ``postgres``, and keeps no text that sets a password."""
    orders = "CREATE ROLE probe_of_a_test PASSWORD 'en clair'; DROP ROLE probe_of_a_test;"
    postgres.run_sql(trapped.topology, leader, orders)
    query = "SELECT count(*) > 0, count(*) FILTER (WHERE query ~* 'password ''') "
    query += "FROM pg_stat_statements"
    assert _as_monitoring(trapped, "rw", query, dbname="postgres") == (True, 0)
