"""Rank the queries of a primary and of its standby; CITADELLE_PG_IMAGE spares the cluster."""

import pytest

from citadelle.clients import postgres
from citadelle.observe import doctor_queries
from tests.databases._server import BASE, OWNER, Server, until

PLANTED = "Durand"
SLOW = f"SELECT pg_sleep(0.2), '{PLANTED}' /* patient {PLANTED} */ FROM t WHERE n = 1;"  # noqa: S608  # constants


@pytest.fixture
def nodes(server, monkeypatch):
    """Yield a primary and a standby, by node; pg3 does not answer."""
    server.stop()
    options = "-c shared_preload_libraries=pg_stat_statements -c pg_stat_statements.track_utility=0"
    server.start(options)
    server.sql("CREATE EXTENSION IF NOT EXISTS pg_stat_statements", "postgres")
    server.sql("SELECT pg_stat_statements_reset()", "postgres")
    server.as_owner("CREATE TABLE t AS SELECT 1 AS n")
    found = {"pg1": server, "pg2": Server(server.name, 5434), "pg3": Server(server.name, 5435)}
    found["pg2"].sh("pg_basebackup -D $PGDATA -p 5433 -c fast -N -R")
    found["pg2"].start(options)
    run_sql = postgres.run_sql

    def on_node(topology, node, *arguments, **options):
        return run_sql(topology or found[node], node, *arguments, **options)

    monkeypatch.setattr(postgres, "run_sql", on_node)
    until(lambda: found["pg2"].sql("SELECT to_regclass('public.t')"))
    yield found
    found["pg2"].sh("pg_ctl stop; rm -r $PGDATA")


def test_query_is_added_up_over_the_nodes(nodes):
    """On the primary alone, the other query would come first."""
    nodes["pg1"].as_owner(f"{SLOW} SELECT pg_sleep(0.5);")
    nodes["pg2"].as_owner(SLOW * 9)
    nodes["pg1"].sql("SELECT 1, pg_sleep(0.1)")

    ranking = doctor_queries.costliest(None, list(nodes))

    first, second = ranking.queries
    assert (first.database, first.role, first.calls) == (BASE, OWNER, 10)
    assert (first.nodes, second.nodes) == (["pg1", "pg2"], ["pg1"])
    assert first.text == "SELECT pg_sleep($1), $2 FROM t WHERE n = $3"
    assert ranking.seconds == pytest.approx(first.seconds + second.seconds)
    assert ([*ranking.since], [*ranking.unread]) == (["pg1", "pg2"], ["pg3"])


def test_constants_that_pg_stat_statements_has_kept_are_removed(nodes):
    server = nodes["pg1"]
    reset = "RESET ROLE; SELECT public.pg_stat_statements_reset(); SET ROLE owner"
    server.sql("CREATE EXTENSION pg_stat_statements SCHEMA public")
    statement = f"SELECT 'é{PLANTED}', $x${PLANTED}$x$, 1850799, 1.85, x'1850', E'{PLANTED}\\n'"
    server.as_owner(f"PREPARE p AS {statement}; {reset}; EXECUTE p")
    assert PLANTED in server.sql("SELECT query FROM public.pg_stat_statements")

    [query] = doctor_queries.costliest(None, ["pg1"]).queries
    assert query.text.endswith("SELECT ?, ?, ?, ?, ?, ?")
