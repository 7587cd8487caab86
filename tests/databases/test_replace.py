"""Test `db.load --replace` with an encrypted dump of a database that has other roles."""

import hashlib
import json

import psycopg
import pyrage
import pytest

from citadelle.databases import accounts, declared
from citadelle.databases.dump.source import Source
from tests.operator import started

pytestmark = pytest.mark.disruptive

BASE, SECRET = "Recette-DPI", "production-only-9876543210"
FILE = """
databases:
  Recette-DPI:
    owner: essai
    settings: {work_mem: 9MB}
    trace_reads: [public.patients]
    servers:
      labo: {address: 192.0.2.40, port: 5432, database: resultats}
roles:
  lectrice: {databases: {Recette-DPI: read-only}}
  guichet: {databases: {Recette-DPI: connect}}
"""
BEFORE = """
CREATE TABLE patients (nom text); INSERT INTO patients VALUES ('avant');
CREATE TABLE paie (n int); CREATE TABLE disparue (n int);
GRANT SELECT (nom) ON patients TO guichet; GRANT SELECT ON disparue TO guichet;
REVOKE ALL ON paie FROM "Recette-DPI:read-only";
CREATE USER MAPPING FOR essai SERVER labo OPTIONS (user 'ici', password 'l''an');
"""
ROLES = ("dpi", "dpi_lecture", '"prod:read-only"', "ancien", "medecin")
PRODUCTION = f"""
GRANT ALL ON DATABASE prod TO dpi; ALTER SCHEMA public OWNER TO dpi;
ALTER DATABASE prod SET work_mem = '77MB'; ALTER DATABASE prod SET app.jwt_secret = '{SECRET}';
ALTER ROLE dpi IN DATABASE prod SET app.token = '{SECRET}';
CREATE EXTENSION postgres_fdw SCHEMA public; CREATE SERVER labo FOREIGN DATA WRAPPER postgres_fdw;
CREATE USER MAPPING FOR dpi SERVER labo OPTIONS (password '{SECRET}');
CREATE USER MAPPING FOR PUBLIC SERVER labo OPTIONS (password '{SECRET}');
CREATE SUBSCRIPTION suivi CONNECTION 'password={SECRET}' PUBLICATION p
  WITH (connect = false, slot_name = NONE);
CREATE TABLE public.paie (n int); ALTER TABLE public.paie OWNER TO ancien;
SET ROLE dpi; SET search_path = public;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO dpi_lecture, "prod:read-only";
CREATE TABLE patients (id serial PRIMARY KEY, nom text); INSERT INTO patients (nom) VALUES ('prod');
GRANT ALL ON patients TO medecin, lectrice;
CREATE TABLE notes AS SELECT generate_series(1, 3) AS n;
ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
CREATE POLICY une ON notes TO "prod:read-only" USING (n = 1);
CREATE MATERIALIZED VIEW cles AS
  SELECT concat(current_setting('app.jwt_secret', true), current_setting('app.token', true));
"""  # noqa: S608  # a constant
# The schema of this dump loads, but its rows do not.
REFUSED_ROWS = """
ALTER TABLE public.patients ADD CHECK (nom <> '' AND current_database() = 'prod');
"""


@pytest.fixture(scope="module")
def folder(site, tmp_path_factory):
    """Holds the key and two dumps; neither their database nor its roles are left."""
    folder, key = tmp_path_factory.mktemp("replace"), pyrage.x25519.Identity.generate()
    (folder / "key").write_text(str(key))
    site.apply(FILE)
    accounts.create_reader_account(site.cluster.topology, site.leader, BASE)
    for role in ("essai_lecture", "lectrice", "guichet"):
        site.parameters(BASE, role)
    site.run(BASE, "essai", BEFORE)
    site.sql("".join(f"CREATE ROLE {role};" for role in ROLES) + "CREATE DATABASE prod;")
    source = Source.node(site.cluster.topology, site.leader, "prod")
    for name, sql in (("good", PRODUCTION), ("bad", REFUSED_ROWS)):
        site.sql(sql, "prod")
        data = pyrage.encrypt(b"".join(source.dump("-Fc")), [key.to_public()])
        (folder / f"{name}.age").write_bytes(data)
        manifest = {"format": 1, "database": "prod", "instant": "2026-01-31T03:00:00+00:00"}
        manifest |= {"size": len(data), "sha256": hashlib.sha256(data).hexdigest(), "masked": True}
        (folder / f"{name}.age.json").write_text(json.dumps(manifest))
    site.sql("DROP SUBSCRIPTION suivi;", "prod")
    site.sql(f"DROP DATABASE prod WITH (FORCE); DROP ROLE {', '.join(ROLES)};")
    return folder


def command(folder, name="good", key="key"):
    file, identity = str(folder / f"{name}.age"), str(folder / key)
    return "db.load", file, "--identity", identity, "--base", BASE, "--replace", "--yes"


def names(site):
    """Return the names of the databases and of the roles."""
    found = declared.observe(site.cluster.topology, site.leader)
    return {*found.databases}, {*found.roles}


def patients(site, role="essai", service="rw"):
    return [name for (name,) in site.run(BASE, role, "SELECT nom FROM patients", service)]


def assert_replaced(site):
    """The rows are the dump's; the accounts, the rights and the settings are the site's."""
    for role in ("essai", "essai_lecture", "lectrice", "guichet"):
        assert patients(site, role) == ["prod"]
    assert patients(site, service="pooled") == ["prod"]
    assert site.run(BASE, "lectrice", "TABLE notes") == [(1,)]
    assert site.run(BASE, "lectrice", "SELECT has_table_privilege('patients', 'DELETE')") == [
        (False,)
    ]
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        site.run(BASE, "lectrice", "TABLE paie")
    kept = "SELECT current_setting('work_mem'), umoptions, (TABLE cles) FROM pg_user_mappings"
    assert site.run(BASE, "essai", kept) == [("9MB", ["user=ici", "password=l'an"], "")]
    assert SECRET not in site.sql("TABLE pg_db_role_setting; TABLE pg_subscription;")
    plan = json.loads(site.task("plan", "--json"))
    assert (plan["actions"], plan["drift"]) == ([], [])


def test_a_failure_leaves_the_target_whole(site, folder):
    before = names(site), patients(site)
    (folder / "other").write_text(str(pyrage.x25519.Identity.generate()))

    assert "n'est pas chiffré pour la clé" in site.task(*command(folder, key="other"), code=2)
    assert "Rien n'a été remplacé" in site.task(*command(folder)[:-1], code=2, stdin="non\n")
    assert "check constraint" in site.task(*command(folder, "bad"), "--skip-unsupported", code=2)
    with started(site.home, *command(folder)) as running:
        running.until("Chargement de")
        (folder / "good.age").touch()
        assert running.end() == 2
    assert "a changé pendant son chargement" in running.said
    assert (names(site), patients(site)) == before


def test_a_dump_replaces_a_database_in_use(site, folder):
    before = names(site)

    with psycopg.connect(**site.parameters(BASE, "essai"), autocommit=True) as session:
        said = site.task(*command(folder))
        with pytest.raises(psycopg.OperationalError):
            session.execute("SELECT")

    assert "conforme à son manifeste" in said
    assert SECRET not in said
    assert_replaced(site)
    assert names(site) == before


def test_the_next_run_finishes_after_a_kill(site, folder):
    """Only the database that a replacement has recorded is dropped, whatever the others' names."""
    site.sql(f'CREATE DATABASE "{BASE}_avant_20260101_000000";')
    site.sql(f'REVOKE ALL ON DATABASE "{BASE}_avant_20260101_000000" FROM PUBLIC;')
    before = names(site)
    with started(site.home, *command(folder)) as killed:
        killed.until("Ces rôles du dump n'existent pas ici")  # printed just after the swap
    assert len(names(site)[0] - before[0]) == 1
    assert patients(site, "lectrice") == ["prod"]
    site.run(BASE, "essai", "INSERT INTO patients (nom) VALUES ('essai')")

    site.task(*command(folder))

    assert_replaced(site)
    assert names(site) == before
