"""Test importing a database from a PostgreSQL that serves its application until the cutover."""

from __future__ import annotations

from collections.abc import Iterator
from subprocess import CompletedProcess

import pytest

from citadelle.base.progress import wait_until
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import run_sql
from citadelle.model.cluster import Cluster
from tests.current import _former
from tests.current._former import DATABASE, PASSWORD, PORT, SECRET, Former
from tests.operator import change_env, invoke
from tests.probes.network import reached

OBJECTS = """
CREATE TABLE patients (id bigserial PRIMARY KEY, nom text);
INSERT INTO patients (nom) SELECT 'Durand ' || n FROM generate_series(1, 100000) AS n;
CREATE TABLE passages (jour date, lit int) PARTITION BY RANGE (jour);
CREATE TABLE passages_2026 PARTITION OF passages FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
INSERT INTO passages SELECT '2026-02-01', n FROM generate_series(1, 100) AS n;
CREATE TABLE "Lits Vides" (lit int, vu json);
INSERT INTO "Lits Vides" VALUES (1, '{}'), (1, '{}');
CREATE SEQUENCE dossier START 7000;
SELECT nextval('dossier'), nextval('dossier');
CREATE SEQUENCE neuve;
ALTER SEQUENCE neuve RESTART WITH 500;
"""
SUCCESSION_SECONDS = 60
ROWS = """
SELECT (SELECT count(*) || ' ' || sum(hashtext(id || nom)::bigint) FROM public.patients),
  (SELECT count(*) || ' ' || sum(lit) FROM public.passages),
  (SELECT count(*) FROM public."Lits Vides"),
  (SELECT last_value FROM public.dossier), (SELECT last_value FROM public.patients_id_seq),
  (SELECT last_value || ' ' || is_called FROM public.neuve);
"""


@pytest.fixture(scope="module")
def former(arena: Cluster) -> Iterator[Former]:
    """Yield the source server, reachable from the cluster.

    The imported objects are dropped afterwards.
    """
    with _former.running(arena) as found:
        found.sql(OBJECTS)
        _set_import_address(arena, found.address)
        yield found
        _set_import_address(arena, "")
    with connect.connection(arena, "rw") as connection:
        connection.execute('DROP TABLE IF EXISTS patients, passages, "Lits Vides"')
        connection.execute("DROP SEQUENCE IF EXISTS dossier, neuve")


def _set_import_address(cluster: Cluster, address: str) -> None:
    change_env(cluster.home, IMPORT_ADDRESS=address, IMPORT_PORT=str(PORT))
    done = invoke(cluster.home, "up")
    assert done.returncode == 0, done.stdout + done.stderr


def _import(cluster: Cluster, *options: str) -> CompletedProcess[str]:
    base = cluster.settings.app_database
    return invoke(cluster.home, "db.import", base, *options, stdin=f"{PASSWORD}\n")


def _lose_primary(cluster: Cluster) -> None:
    """Kill the primary during the writes, and wait for its successor."""
    patroni = Patroni(cluster)
    lost = patroni.require_leader()
    engine.cli.docker("kill", cluster.topology.container(lost))

    def missing() -> str | None:
        return None if patroni.leader() not in (None, lost) else "pas encore"

    try:
        wait_until(missing, "Un autre primaire", SUCCESSION_SECONDS)
    finally:
        # If the node came back any earlier, it would still hold the leader lock.
        engine.cli.docker("start", cluster.topology.container(lost))


def test_way_leads_to_that_server_only(arena: Cluster, former: Former) -> None:
    """The route opens only the source's port, and only for PostgreSQL."""
    way = str(arena.topology.address("import", "pg"))
    places = [(way, PORT), (way, PORT + 1), (way, 22)]

    assert reached(arena.topology, "pg1", places) == {(way, PORT)}
    assert reached(arena.topology, "haproxy1", places) == set()


def test_what_would_be_lost_is_refused(arena: Cluster, former: Former) -> None:
    """The import does not start while the source holds anything that it cannot replicate."""
    former.prepare()
    former.sql("CREATE TABLE tardive (id int PRIMARY KEY); SELECT lo_create(1);")

    refused = _import(arena, "--source", DATABASE)

    assert refused.returncode == 2, refused.stdout
    assert "ancien_serveur.sql" in refused.stderr
    assert "grands objets" in refused.stderr
    former.sql("DROP TABLE tardive; SELECT lo_unlink(1);")
    assert former.sql("SELECT count(*) FROM pg_replication_slots;") == "0"


def test_database_comes_while_it_is_written(arena: Cluster, former: Former) -> None:
    """No row is lost despite a failover, and sequences continue from their values."""
    former.prepare()
    early = _import(arena, "--source", DATABASE)
    assert early.returncode == 2, early.stdout
    assert "(absente)" in early.stderr
    with connect.connection(arena, "rw") as connection:
        connection.execute(former.schema())
    former.sql(f"CREATE VIEW oubliee AS SELECT; ALTER DATABASE {DATABASE} SET app.site = 'nord';")
    former.admit()

    begun = _import(arena, "--source", DATABASE)
    assert begun.returncode == 0, begun.stderr
    # Tables without a primary key must still accept changes on the source.
    former.sql("UPDATE passages SET lit = lit + 1; DELETE FROM passages WHERE lit = 5;")
    _lose_primary(arena)
    early = _import(arena, "--finish")
    assert early.returncode == 2, early.stdout
    assert "guichet" in early.stderr
    former.close()
    done = _import(arena, "--finish")

    assert done.returncode == 0, done.stderr
    assert "Absents ici : VIEW public.oubliee." in done.stdout
    assert "Lignes" not in done.stdout, "every table is counted, and has the same rows"
    leader = Patroni(arena).require_leader()
    here = run_sql(arena.topology, leader, ROWS, database=arena.settings.app_database)
    assert here.strip() == former.sql(ROWS)
    assert former.sql("SELECT count(*) FROM pg_replication_slots;") == "0"
    with connect.connection(arena, "rw") as connection:
        connection.execute("INSERT INTO patients (nom) VALUES ('ici')")
        assert connection.execute("SHOW app.site").fetchone() == ("nord",)


def test_what_stops_is_told(arena: Cluster, former: Former) -> None:
    """A column added only on the source stops the replication, which must not look healthy."""
    with connect.connection(arena, "rw") as connection:
        connection.execute('TRUNCATE patients, passages, "Lits Vides"')
    assert _import(arena, "--source", DATABASE).returncode == 0
    former.sql("ALTER TABLE patients ADD COLUMN ne date; INSERT INTO patients DEFAULT VALUES;")

    stopped = _import(arena)

    assert stopped.returncode == 2, stopped.stdout
    assert "missing replicated column" in stopped.stderr
    assert "ne suit plus le serveur" in invoke(arena.home, "doctor").stdout
    assert _import(arena, "--abandon").returncode == 0
    assert former.sql("SELECT count(*) FROM pg_replication_slots;") == "0"
    again = _import(arena, "--source", DATABASE)
    assert "(pleine)" in again.stderr


def test_password_is_written_nowhere(arena: Cluster, former: Former) -> None:
    """It is neither in a log nor in the statistics, which monitoring can read."""
    for node in arena.pg:
        script = 'grep --recursive --count --no-filename "$0" /var/log/citadelle || test $? = 1'
        counts = engine.execute(arena.topology.container(node), "bash", "-c", script, SECRET)
        assert set(counts.split()) == {"0"}
        assert SECRET not in run_sql(arena.topology, node, "SELECT query FROM pg_stat_statements;")
