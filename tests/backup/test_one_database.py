"""Test restoring one database, undoing that and recovering a dropped one; others are unaffected."""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterator
from datetime import UTC, datetime
from unittest.mock import Mock

import psycopg
import pytest
import yaml

from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import connect
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import run_sql
from citadelle.databases import accounts, declared, state
from citadelle.model.cluster import Cluster
from citadelle.recovery.restore import one_database, side_copy, table_role
from citadelle.recovery.restore.copies import Request
from citadelle.recovery.restore.one_database import Swap
from citadelle.shared.dumps import STAGING
from tests.operator import invoke
from tests.probes.operations import in_progress

BASE, OWNER, PASSWORD = "DPI-Prod", "marie.dupont", secrets.token_hex(16)
CONTENTS = """
CREATE TABLE patients (id serial PRIMARY KEY, nom text);
INSERT INTO patients (nom) SELECT 'é' || n FROM generate_series(1, 1000) AS n;
SELECT lo_from_bytea(777, 'scan')"""
FRAGILE = """
CREATE FUNCTION chiffres(t text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT btrim(t, 'x') $$;
CREATE FUNCTION valide(t text) RETURNS bool LANGUAGE plpgsql IMMUTABLE
  AS $$ BEGIN RETURN length(chiffres(t)) = 1; END $$;
CREATE TABLE sites (code text CHECK (valide(code)), prix money, nb_collation int);
CREATE INDEX par_code ON sites (valide(code));
CREATE VIEW vue AS SELECT * FROM sites WHERE nb_collation = 0;
CREATE MATERIALIZED VIEW "clôture" AS TABLE sites;
INSERT INTO sites VALUES ('x1', 12.5, 0)"""
# Its CHECK runs on each restored row, and fails unless the session has the owner's rights only.
GUARDED_TABLE = f"""
CREATE FUNCTION sans_pouvoir() RETURNS bool LANGUAGE sql AS $$
  SELECT current_user = '{OWNER}' AND NOT pg_has_role(session_user, 'pg_read_all_data', 'MEMBER')
    AND (SELECT usename = session_user FROM pg_stat_activity WHERE pid = pg_backend_pid()) $$;
CREATE TABLE "séjours" (lit int CHECK (sans_pouvoir()));
INSERT INTO "séjours" VALUES (42)"""  # noqa: S608  # a constant
# The default privileges open each new table, as those of a profile do.
PARTITIONED_TABLE = """
CREATE SCHEMA soins;
ALTER DEFAULT PRIVILEGES IN SCHEMA soins GRANT SELECT ON TABLES TO PUBLIC;
CREATE TABLE soins.actes (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE soins.anciens PARTITION OF soins.actes FOR VALUES FROM (1) TO (500);
CREATE TABLE soins."récents" PARTITION OF soins.actes DEFAULT;
INSERT INTO soins.actes SELECT generate_series(1, 1000);
REVOKE ALL ON soins.actes FROM PUBLIC;
CREATE VIEW soins.vue AS TABLE soins.actes;
CREATE TABLE soins.factures (acte int REFERENCES soins.actes)"""
COUNT = "SELECT count(*) FROM patients"


def connect_as_owner(cluster: Cluster, service: str = "rw") -> psycopg.Connection:
    """Return a connection as the application."""
    account = {"dbname": BASE, "user": OWNER, "password": PASSWORD}
    return psycopg.connect(**connect.parameters(cluster, service) | account, autocommit=True)


def run(cluster: Cluster, sql: str, service: str = "rw") -> list[tuple[object, ...]]:
    """Run a statement as the application, and return its rows."""
    with connect_as_owner(cluster, service) as connection:
        cursor = connection.execute(sql)
        return cursor.fetchall() if cursor.description else []


def superuser(cluster: Cluster, sql: str) -> str:
    """Run SQL on the primary."""
    return run_sql(cluster.topology, Patroni(cluster).require_leader(), sql)


def restore_to(cluster: Cluster, moment: datetime) -> None:
    """Restore the database to a moment, as the command does once it is confirmed."""
    one_database.run(cluster, Request(moment, base=BASE), lambda *_: None, Steps())
    side_copy.drop(cluster)


@pytest.fixture(scope="module")
def dpi(arena: Cluster) -> Iterator[Cluster]:
    """Yield the cluster with one more database, which is in a backup."""
    file = arena.home.databases
    before = file.read_text() if file.exists() else ""
    added = invoke(arena.home, "db.add", BASE, "--owner", OWNER, "--encoding", "LATIN9")
    assert added.returncode == 0, added.stderr
    cluster = Cluster.load(arena.home)
    accounts.set_password(cluster.topology, Patroni(cluster).require_leader(), OWNER, PASSWORD)
    run(cluster, CONTENTS)
    backups.take(cluster, "incr", lambda _: None)
    yield cluster
    side_copy.drop(cluster)
    for name in (*one_database.swap_of(cluster, BASE).kept(), BASE):
        superuser(cluster, f'DROP DATABASE IF EXISTS "{name}" WITH (FORCE);')
    file.write_text(before) if before else file.unlink()
    assert invoke(arena.home, "up").returncode == 0


def test_it_goes_back_alone(dpi: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The restore is interrupted before and after the swap.

    No session on a standby may stay in the former database.
    """
    moment = datetime.now(UTC)
    run(dpi, "DELETE FROM patients WHERE id > 10; SELECT lo_unlink(777)")
    with connect.connection(dpi, "rw") as neighbour, connect_as_owner(dpi, "ro") as reader:
        for step, rows in (("_rename", 10), ("reconcile", 1000)):
            with monkeypatch.context() as interrupted:
                interrupted.setattr(Swap, step, Mock(side_effect=KeyboardInterrupt))
                with pytest.raises(KeyboardInterrupt):
                    restore_to(dpi, moment)
            assert run(dpi, COUNT) == [(rows,)]
            assert in_progress(dpi) == {"swap": f'invoke restore --to "{moment}" --base {BASE}'}

        restore_to(dpi, moment)

        assert neighbour.execute("SELECT 1").fetchone() == (1,)
        with pytest.raises(psycopg.OperationalError):
            reader.execute(COUNT)
    kept = "SELECT lo_get(777), nextval('patients_id_seq') > 1000, getdatabaseencoding()"
    assert run(dpi, kept, "pooled") == [(b"scan", True, "LATIN9")]
    found = declared.observe(dpi.topology, Patroni(dpi).require_leader())
    assert state.differences(dpi.topology, found) == []
    assert STAGING not in found.databases
    assert in_progress(dpi) == {}


def test_former_state_serves_again(dpi: Cluster) -> None:
    """`restore.back` asks for confirmation, and keeps the restored database in turn."""
    (kept,) = one_database.swap_of(dpi, BASE).kept()
    assert kept in invoke(dpi.home, "doctor").stdout
    assert invoke(dpi.home, "restore.back", kept, stdin="oui\n").returncode == 2
    assert run(dpi, COUNT) == [(1000,)]

    done = invoke(dpi.home, "restore.back", kept, stdin=f"{BASE}\n")

    assert done.returncode == 0, done.stderr
    assert run(dpi, COUNT) == [(10,)]
    assert len(one_database.swap_of(dpi, BASE).kept().keys() - {kept}) == 1


def test_table_comes_back_as_its_owner(dpi: Cluster) -> None:
    """The restore needs no password, and the table's code finds no way to a superuser's rights."""
    run(dpi, GUARDED_TABLE)
    moment = datetime.now(UTC).isoformat(" ")
    run(dpi, 'DROP TABLE "séjours"')
    options = ("--aside", "--base", BASE, "--table", "public.séjours", "--to", moment)

    done = invoke(dpi.home, "restore", *options)

    assert done.returncode == 0, done.stderr
    run(dpi, "DROP FUNCTION sans_pouvoir CASCADE")  # the next tests copy this database
    assert run(dpi, "SELECT tableowner FROM pg_tables WHERE tablename = 'séjours'") == [(OWNER,)]
    assert superuser(dpi, f"SELECT to_regrole('{table_role.ROLE}');").strip() == ""
    asked = f'{PASSWORD}\nSELECT lit + 1 FROM "séjours";\n'
    assert " 43\n" in invoke(dpi.home, "psql", "--base", BASE, stdin=asked).stdout


def test_damaged_table_is_replaced_with_its_partitions_rights_and_dependants(dpi: Cluster) -> None:
    run(dpi, PARTITIONED_TABLE)
    moment = datetime.now(UTC).isoformat(" ")
    run(dpi, "DELETE FROM soins.actes WHERE id > 10")
    options = ("--aside", "--base", BASE, "--table", "soins.actes", "--to", moment)

    done = invoke(dpi.home, "restore", *options)

    assert done.returncode == 0, done.stderr
    (kept,) = re.findall(r"DROP SCHEMA (\w+) CASCADE;", done.stdout)
    assert run(dpi, f"SELECT count(*) FROM {kept}.actes") == [(10,)]  # noqa: S608  # a word
    run(dpi, f"DROP SCHEMA {kept} CASCADE")
    assert run(dpi, "SELECT count(*) FROM soins.vue") == [(1000,)]
    assert run(dpi, "SELECT has_table_privilege('public', 'soins.actes', 'SELECT')") == [(False,)]
    with pytest.raises(psycopg.errors.ForeignKeyViolation):
        run(dpi, "INSERT INTO soins.factures VALUES (1001)")
    run(dpi, "DROP SCHEMA soins CASCADE")


@pytest.fixture
def owner_with_a_secret(dpi: Cluster) -> Iterator[None]:
    """Declare a secret setting for the owner during the test."""
    before = dpi.home.databases.read_text()
    role = {"roles": {OWNER: {"settings": {"app.token": {"secret": "token"}}}}}
    assert invoke(dpi.home, "secrets.set", "build/reglages/token", stdin="l'é\n").returncode == 0
    dpi.home.databases.write_text(before + yaml.safe_dump(role))
    done = invoke(dpi.home, "up")
    assert done.returncode == 0, done.stderr
    yield
    dpi.home.databases.write_text(before)
    assert invoke(dpi.home, "up").returncode == 0


@pytest.mark.usefixtures("owner_with_a_secret")
def test_table_comes_back_with_its_owner_s_secret(dpi: Cluster) -> None:
    """The secret is not in the catalog, from which the owner's other settings are read."""
    run(dpi, "CREATE TABLE signed (token text CHECK (token = current_setting('app.token')))")
    run(dpi, "INSERT INTO signed SELECT current_setting('app.token')")
    moment = datetime.now(UTC).isoformat(" ")
    run(dpi, "DROP TABLE signed")
    assert invoke(dpi.home, "restore", "--aside", "--base", BASE, "--to", moment).returncode == 0
    signed = "SELECT token = current_setting('app.token') FROM public.signed"
    assert side_copy.copy_of(dpi).sql(f"{signed};", BASE, OWNER).strip() == "t"
    side_copy.drop(dpi)

    done = invoke(
        dpi.home, "restore", "--aside", "--base", BASE, "--table", "signed", "--to", moment
    )

    assert done.returncode == 0, done.stderr
    assert run(dpi, signed) == [(True,)]
    run(dpi, "DROP TABLE signed")


def test_copy_of_a_failed_table_is_completed_for_another_command(dpi: Cluster) -> None:
    copy, other = side_copy.copy_of(dpi), dpi.settings.app_database
    aside = ("restore", "--aside", "--to", datetime.now(UTC).isoformat())
    try:
        failed = invoke(dpi.home, *aside, "--table", "public.absente")
        assert failed.returncode == 2, failed.stdout + failed.stderr
        assert copy.sql("SELECT 1;", other).strip() == "1"
        with pytest.raises(CitadelleError, match="not a valid data directory"):
            copy.sql("SELECT 1;", BASE)

        done = invoke(dpi.home, *aside)

        assert done.returncode == 0, done.stdout + done.stderr
        assert [(int(copy.sql("SELECT count(*) FROM public.patients;", BASE)),)] == run(dpi, COUNT)
    finally:
        side_copy.drop(dpi)


def test_trace_of_one_database(dpi: Cluster) -> None:
    other = dpi.settings.app_database

    assert "DROP TABLE" in invoke(dpi.home, "trace", "--base", BASE, "--about", "jours").stdout
    assert invoke(dpi.home, "trace", "--base", other, "--user", OWNER).stdout == ""


def test_what_cannot_be_replayed_does_not_keep_the_rows_from_coming_back(dpi: Cluster) -> None:
    """The command names that object and the views that it recomputed, and exits with code 1."""
    run(dpi, FRAGILE)
    moment = datetime.now(UTC).isoformat()
    run(dpi, "DELETE FROM sites")

    done = invoke(dpi.home, "restore", "--base", BASE, "--to", moment, "--yes")

    said = " ".join(done.stdout.split())
    assert done.returncode == 1, done.stdout + done.stderr
    assert run(dpi, "SELECT code, prix::numeric::text, nb_collation FROM vue") == [
        ("x1", "12.50", 0)
    ]
    for words in ("CREATE INDEX par_code", "SET search_path", "recalculées", 'public."clôture"'):
        assert words in said
    assert "Contenu différent" not in said
    run(dpi, "DROP TABLE sites CASCADE")


def test_vanished_database_returns(dpi: Cluster) -> None:
    """Its last commit is restored, even though the DROP comes right after it."""
    run(dpi, "INSERT INTO patients (nom) VALUES ('dernier')")
    moment = datetime.now(UTC)
    superuser(dpi, f'DROP DATABASE "{BASE}" WITH (FORCE);')
    assert f"« {BASE} » a disparu" in invoke(dpi.home, "doctor").stdout

    done = invoke(dpi.home, "restore", "--database", BASE, "--to", moment.isoformat(), "--yes")
    assert (done.returncode, " 0 différence" in " ".join(done.stdout.split())) == (0, True), (
        done.stdout + done.stderr
    )

    assert run(dpi, COUNT) == [(11,)]
