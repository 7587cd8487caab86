"""Test importing a database from a PostgreSQL that serves its application until the cutover."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import run_sql
from citadelle.clients.prometheus import Prometheus
from citadelle.databases.drift import changes
from citadelle.model.cluster import Cluster
from tests.current import _former
from tests.current._former import DATABASE, PASSWORD, PORT, SECRET, Former
from tests.databases._site import Site
from tests.operator import change_env, invoke, started
from tests.probes.network import reached

OBJECTS = """
CREATE TABLE patients (id bigserial PRIMARY KEY, nom text);
INSERT INTO patients (nom) SELECT 'Durand ' || n FROM generate_series(1, 100000) AS n;
CREATE TABLE passages (jour date, lit int) PARTITION BY RANGE (jour);
CREATE TABLE passages_2026 PARTITION OF passages FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
INSERT INTO passages SELECT '2026-02-01', n FROM generate_series(1, 100) AS n;
CREATE TABLE "Lits Vides" (lit int, vu jsonb);
INSERT INTO "Lits Vides" VALUES (1, '{}'), (1, '{}');
CREATE SEQUENCE dossier START 7000;
SELECT nextval('dossier'), nextval('dossier');
CREATE SEQUENCE neuve;
ALTER SEQUENCE neuve RESTART WITH 500;
"""
# The last one is declared only at the cutover.
SERVER_SETTINGS = """
ALTER SYSTEM SET timezone = 'America/Martinique';
ALTER SYSTEM SET datestyle = 'iso, mdy';
ALTER SYSTEM SET default_text_search_config = 'french';
ALTER SYSTEM SET xmloption = 'document'; SELECT pg_reload_conf();
"""
ANSWERS = """
SELECT concat_ws(' ', '2026-02-01 02:00Z'::timestamptz::date, to_tsvector('les chevaux'),
  '01/02/2026'::date, current_setting('xmloption'), current_setting('app.site'))
"""
SUCCESSION_SECONDS = 60
# This allows two rounds of the least frequent scrape.
SCRAPE_SECONDS = 130
# Each application has a role and a database of the same name.
APPLICATIONS = [f"service{number}" for number in range(5)]
PLACES = 3
APPLICATION_PASSWORD = "mot-de-passe-de-l-application"
APPLICATION = """
CREATE ROLE {name} LOGIN PASSWORD '{password}';
CREATE DATABASE {name} OWNER {name} TEMPLATE template0 ENCODING UTF8;
\\connect {name}
CREATE EXTENSION pg_trgm;
SET ROLE {name};
CREATE TABLE dossiers (id serial PRIMARY KEY, nom text, vu json);
CREATE INDEX ON dossiers USING gin (nom gin_trgm_ops);
INSERT INTO dossiers (nom) SELECT '{name} ' || n FROM generate_series(1, 100) AS n;
CREATE TABLE journal AS SELECT generate_series(1, 10) AS n;
GRANT SELECT ON dossiers TO lecteurs;
"""
LAST_WRITES = "INSERT INTO dossiers (nom) VALUES ('dernier'); DELETE FROM journal WHERE n = 1;"
CONTENTS = """
SELECT (SELECT count(*) || ' ' || sum(hashtext(id || nom)::bigint) FROM public.dossiers),
  (SELECT sum(n) FROM public.journal), (SELECT last_value FROM public.dossiers_id_seq),
  has_table_privilege('lecteurs', 'public.dossiers', 'SELECT'),
  (SELECT relreplident FROM pg_class WHERE oid = 'public.journal'::regclass),
  (SELECT count(*) FROM pg_extension WHERE extname = 'pg_trgm');
"""
SLOTS = "SELECT count(*) FROM pg_replication_slots WHERE slot_name ~ '^citadelle_';"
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

    The imported objects and settings are dropped afterwards.
    """
    declarations = arena.home.databases
    before = declarations.read_bytes() if declarations.exists() else b""
    with _former.running(arena) as found:
        found.sql(OBJECTS)
        _set_import_address(arena, found.address)
        yield found
        declarations.write_bytes(before)
        _set_import_address(arena, "")
    with connect.connection(arena, "rw") as connection:
        connection.execute('DROP TABLE IF EXISTS patients, passages, "Lits Vides"')
        connection.execute("DROP SEQUENCE IF EXISTS dossier, neuve")


@pytest.fixture
def site(arena: Cluster, former: Former) -> Iterator[Site]:
    """Yield the cluster while the source has five more databases, and drop those that came."""
    former.sql("CREATE ROLE lecteurs;")
    for name in APPLICATIONS:
        former.sql(APPLICATION.format(name=name, password=APPLICATION_PASSWORD))
    found = Site(arena.home)
    yield found
    following = "SELECT datname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid;"
    for name in found.sql(following).split():
        found.task("db.import", name, "--abandon", "--yes")
    found.clear()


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


def test_several_databases_come_as_the_manual_says(
    site: Site, former: Former, tmp_path: Path
) -> None:
    """The fourth waits for its turn, and the first goes back. No earlier test may `prepare`."""
    dump = tmp_path / "serveur.sql"
    dump.write_bytes(former.dump("pg_dumpall", "--schema-only", f"--exclude-database={DATABASE}"))
    site.task("db.load", str(dump), "--check")
    site.task("db.load", str(dump))
    for name in APPLICATIONS:
        former.prepare(name)

    def begin(name: str) -> None:
        assert "suit désormais" in site.task("db.import", name, stdin=f"{PASSWORD}\n")

    def cut_over(name: str) -> None:
        former.sql(f"{LAST_WRITES} ALTER ROLE {name} NOLOGIN;", name)
        assert "est ici" in site.task("db.import", name, "--finish")
        former.clean_up(name)
        assert site.sql(CONTENTS, name) == former.sql(CONTENTS, name)
        assert site.sql(CONTENTS, name).endswith("|54|101|t|d|1")

    for name in APPLICATIONS[:PLACES]:
        begin(name)
    first, fourth = APPLICATIONS[0], APPLICATIONS[PLACES]
    with started(site.home, "db.import", fourth, stdin=f"{PASSWORD}\n") as waiting:
        waiting.until("attend son tour")
        assert former.sql(SLOTS) == str(PLACES)
        cut_over(first)
        assert waiting.end() == 0
    for name in APPLICATIONS[1 : PLACES + 1]:
        cut_over(name)
    for name in APPLICATIONS[PLACES + 1 :]:
        begin(name)
        cut_over(name)

    assert former.sql(f"{SLOTS} SELECT to_regrole('citadelle');") == "0"
    site.passwords[first] = APPLICATION_PASSWORD
    assert site.run(first, first, "INSERT INTO dossiers DEFAULT VALUES RETURNING id") == [(102,)]

    back = tmp_path / "retour.sql"
    site.task("db.dump", first, "--create", "--to", str(back))
    former.sql(f"ALTER DATABASE {first} RENAME TO {first}_avant;")
    former.sql(back.read_text(encoding="utf-8").replace("SET transaction_timeout = 0;\n", ""))
    assert former.sql(CONTENTS, first) == site.sql(CONTENTS, first)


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
    """No row is lost despite a failover, sequences continue, and queries keep their answers."""
    former.prepare()
    early = _import(arena, "--source", DATABASE)
    assert early.returncode == 2, early.stdout
    assert "(absente)" in early.stderr
    with connect.connection(arena, "rw") as connection:
        connection.execute(former.schema())
    former.sql(f"CREATE VIEW oubliee AS SELECT; ALTER DATABASE {DATABASE} SET app.site = 'nord';")
    former.sql(SERVER_SETTINGS)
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
    assert invoke(arena.home, "up").returncode == 0
    with connect.connection(arena, "rw") as connection:
        connection.execute("UPDATE patients SET nom = 'Autre' WHERE id = 1")
    different = _import(arena, "--finish")
    assert different.returncode == 2, different.stdout
    assert "public.patients" in different.stderr
    assert "Autre" not in different.stdout + different.stderr
    former.sql("UPDATE patients SET nom = nom WHERE id = 1;")
    done = _import(arena, "--finish")

    assert done.returncode == 0, done.stderr
    assert "Absents ici : VIEW public.oubliee." in done.stdout
    assert "Réglage " not in done.stdout
    leader = Patroni(arena).require_leader()
    here = run_sql(arena.topology, leader, ROWS, database=arena.settings.app_database)
    assert here.strip() == former.sql(ROWS)
    assert former.sql("SELECT count(*) FROM pg_replication_slots;") == "0"
    drift = changes.read(Cluster.load(arena.home).topology, leader)
    assert [one for one in drift if one.attribute.startswith("réglage")] == []
    assert invoke(arena.home, "up", "--revert-drift").returncode == 0
    with connect.connection(arena, "rw") as connection:
        connection.execute("INSERT INTO patients (nom) VALUES ('ici')")
        assert connection.execute(ANSWERS).fetchone() == (former.sql(ANSWERS),)


def test_what_stops_is_told(arena: Cluster, former: Former) -> None:
    """A column added only on the source stops the replication, which must not look healthy."""
    with connect.connection(arena, "rw") as connection:
        connection.execute('TRUNCATE patients, passages, "Lits Vides"')
    assert _import(arena, "--source", DATABASE).returncode == 0
    former.sql("ALTER TABLE patients ADD COLUMN ne date; INSERT INTO patients DEFAULT VALUES;")

    stopped = _import(arena)

    assert stopped.returncode == 2, stopped.stdout
    assert "missing replicated column" in stopped.stderr
    assert "la colonne ne (date) manque ici" in stopped.stderr
    assert invoke(arena.home, "doctor").stdout.count("ne suit plus l'ancien serveur") == 1
    status = invoke(arena.home, "status", "--json")
    assert status.returncode == 1
    assert "ne suit plus l'ancien serveur" in " ".join(json.loads(status.stdout)["problems"])
    prometheus = Prometheus(arena)

    def unmeasured() -> str | None:
        both = "citadelle_import_stalled == 1 and citadelle_import_errors > 0"
        return None if prometheus.query(both) else "pas encore"

    wait_until(unmeasured, "Les mesures de l'alerte ImportBloque", SCRAPE_SECONDS)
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
