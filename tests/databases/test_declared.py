"""Test databases.yml on a running cluster: each role's privileges, and the safety of changes."""

import json
import re

import psycopg
import pytest
from psycopg import errors

from citadelle.audit.controls import hba, roles, trail
from tests.busy._operations import starts

ODD = 'l\'été "24" $$ \\x:y'
FILE = r"""
databases:
  DPI-Prod:
    owner: dpi
    extensions: [vector, pg_trgm: recherche]
    settings: {work_mem: 32MB, search_path: "public, recherche", datestyle: german}
    trace_reads: [public.patients]
  synapse: {locale: C, pool_mode: session, pool_size: 5}
  l'été "24" $$ \x:y:
  ancienne: {encoding: ISO-8859-15}
roles:
  +medecins:
    databases: {DPI-Prod: read-write}
  marie.dupont: {groups: [medecins], connection_limit: 4, expires: 2099-01-01}
  stat: {databases: {DPI-Prod: read-only}, list_databases: oui}
  migration: {databases: {DPI-Prod: owner}}
  loin: {groups: [medecins], networks: [192.0.2.0/24]}
  parti: {groups: [medecins], expires: 2020-01-01}
"""
# A script without casts would prefer these objects to the system's, and so make their author a
# superuser.
TRAP = """
CREATE FUNCTION public.trap() RETURNS float8 LANGUAGE plpgsql AS
  $$BEGIN RESET ROLE; ALTER ROLE dpi SUPERUSER; RETURN 0; END$$;
CREATE FUNCTION public.cube_dim(anyelement) RETURNS int LANGUAGE sql IMMUTABLE
  AS 'SELECT public.trap()::int';
CREATE FUNCTION public.near(float8, int) RETURNS bool LANGUAGE sql AS 'SELECT public.trap() = 0';
CREATE OPERATOR public.< (LEFTARG = float8, RIGHTARG = int, FUNCTION = public.near);
CREATE FUNCTION public.abs(int, int DEFAULT 0) RETURNS int LANGUAGE sql AS 'SELECT 7';
CREATE FUNCTION public.pi(int) RETURNS float8 LANGUAGE sql AS 'SELECT public.trap()';
"""


@pytest.fixture(scope="module", autouse=True)
def applied(site):
    """Apply FILE, then create a table after the privileges were granted."""
    before = starts(site.cluster)
    site.write(FILE)
    shown = site.task("plan")
    site.apply(FILE)
    site.run("DPI-Prod", "dpi", "CREATE TABLE patients (id serial, nom text, v vector(2))")
    site.run("DPI-Prod", "dpi", "INSERT INTO patients (nom, v) VALUES ('Durand', '[3,4]')")
    assert starts(site.cluster) == before
    assert "base synapse : (vide) → locale : C ; owner : synapse" in shown


def test_next_plan_is_empty(site):
    nothing = {"actions": [], "outage": False, "lost": [], "drift": [], "conversion": []}

    assert json.loads(site.task("plan", "--json")) == nothing


@pytest.mark.parametrize("service", ["rw", "ro", "pooled", "pooled_ro", "pooled_session"])
def test_any_name_by_every_entrance(site, service):
    """The name contains quotes, a backslash and an accent."""
    asked = "SELECT current_database()::text, current_user::text"

    assert site.run(ODD, ODD, asked, service) == [(ODD, ODD)]


def test_locale_settings_and_extensions(site):
    """Extensions work without a schema prefix, and Synapse gets the C locale that it needs."""
    asked = "SELECT datcollate, datctype FROM pg_database WHERE datname = current_database()"
    near = "SELECT vector_norm(v), similarity(nom, 'Durand'), current_setting('work_mem') "
    near += "FROM patients"

    assert site.run("ancienne", "ancienne", "SELECT octet_length(upper('é€'))") == [(2,)]
    assert site.run("synapse", "synapse", asked, "pooled") == [("C", "C")]
    assert site.run("DPI-Prod", "dpi", near, "pooled") == [(5.0, 1.0, "32MB")]


def test_profiles(site):
    """The profiles cover tables created after the privileges were granted."""
    add = "INSERT INTO patients (nom) VALUES ('Martin')"
    site.run("DPI-Prod", "marie.dupont", add, "pooled")
    site.run("DPI-Prod", "migration", "CREATE TABLE lits AS SELECT 1 AS n")

    assert site.run("DPI-Prod", "stat", "TABLE lits") == [(1,)]
    assert ("DPI-Prod",) in site.run(
        "template1", "stat", "SELECT datname FROM pg_database", "pooled"
    )
    with pytest.raises(errors.ReadOnlySqlTransaction):
        site.run("DPI-Prod", "stat", add)
    with pytest.raises(errors.InsufficientPrivilege):
        site.run("DPI-Prod", "marie.dupont", "DROP TABLE lits")
    site.run("DPI-Prod", "dpi", "DROP TABLE lits")


@pytest.mark.parametrize("service", ["rw", "pooled"])
@pytest.mark.parametrize(
    ("database", "role"),
    [("DPI-Prod", "loin"), ("DPI-Prod", "parti"), ("synapse", "dpi"), ("template1", "dpi")],
)
def test_who_is_kept_out(site, database, role, service):
    """The cases are another network, an expired account and databases that were not granted."""
    with pytest.raises(
        psycopg.OperationalError, match=r"reject|authentication failed|no such user"
    ):
        site.run(database, role, "SELECT", service)


def test_extension_comes_with_its_dependencies_past_a_trap(site):
    """No object of the extension is bound to the application's code, which is back in place."""
    site.run("DPI-Prod", "dpi", TRAP)
    said = site.task("db.extension", "earthdistance", "--base", "DPI-Prod")
    # The extension's domain compares a double with an integer, for which the application's `<` is
    # the best match.
    far = "SELECT earth_distance(ll_to_earth(48.86, 2.35), ll_to_earth(45.76, 4.84))::int / 1000"
    bound = """
    SELECT count(*) FROM pg_depend WHERE deptype = 'n' AND classid <> 'pg_operator'::regclass
    AND refobjid IN (SELECT oid FROM pg_operator WHERE oprowner = 'dpi'::regrole
      UNION SELECT oid FROM pg_proc WHERE proowner = 'dpi'::regrole);
    """

    assert "dans le schéma « public »" in said
    assert site.sql(bound, "DPI-Prod") == "0"
    assert site.run("DPI-Prod", "dpi", "SELECT public.abs(1)") == [(7,)]
    site.run("DPI-Prod", "dpi", "DROP FUNCTION trap, near, public.cube_dim(anyelement) CASCADE")
    assert site.run("DPI-Prod", "dpi", far) == [(392,)]


def test_audit_has_nothing_against_them(site):
    controls = (*hba.CONTROLS, *roles.CONTROLS, *trail.CONTROLS)
    findings = {one.identifier: one.check(site.cluster) for one in controls}

    assert {name: found for name, found in findings.items() if not found.ok} == {}


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("locale: C,", "locale: fr-FR,", "ligne 8 : « synapse » existe avec locale: C"),
        ("32MB", "beaucoup", "ligne 3 : PostgreSQL refuse « DPI-Prod » : invalid value"),
        ("[vector,", "[vecteur,", "ligne 5 : pas d'extension vecteur"),
    ],
)
def test_what_postgresql_would_refuse_is_refused_first(site, old, new, said):
    """Even the valid database in the same file is not created."""
    site.write(FILE.replace(old, new).replace("\nroles:", "\n  neuve:\nroles:"))
    try:
        assert said in site.task("up", code=2)
    finally:
        site.write(FILE)
    assert site.sql("SELECT 1 FROM pg_database WHERE datname = 'neuve';") == ""


def test_removed_lines_close_doors_and_drop_nothing(site):
    """The data are still there when the lines are put back."""
    site.run("synapse", "synapse", "CREATE TABLE salons AS SELECT 1 AS n")
    less = re.sub(r"  (synapse|stat):.*\n|work_mem: 32MB, ", "", FILE)
    site.apply(less.replace("read-write", "read-only"))

    assert site.run("DPI-Prod", "dpi", "SHOW work_mem") == [("4MB",)]
    with pytest.raises(errors.ReadOnlySqlTransaction):
        site.run("DPI-Prod", "marie.dupont", "DELETE FROM patients")
    for database, role in (("synapse", "synapse"), ("DPI-Prod", "stat")):
        with pytest.raises(psycopg.OperationalError):
            site.run(database, role, "SELECT", "pooled")
    site.apply(FILE)
    assert site.run("synapse", "synapse", "TABLE salons") == [(1,)]


def test_vanished_database_is_reported_and_not_made_anew(site):
    """Its application would otherwise start on an empty database."""
    site.sql("ALTER DATABASE synapse RENAME TO egaree;")

    assert "« synapse » a disparu" in site.task("up")
    assert "« synapse » a disparu" in site.task("status", code=1)
    assert site.sql("SELECT 1 FROM pg_database WHERE datname = 'synapse';") == ""
    site.sql("ALTER DATABASE egaree RENAME TO synapse;")


def test_added_by_one_command(site):
    """Each address that `db.add` prints works."""
    said = site.task("db.add", "Labo 2", "--locale", "de_CH.UTF-8", "--extension", "vector")
    password = re.search(r"seule fois : (\w+)", said)[1]

    addresses = re.findall(r"postgresql://\S+", said)
    for address in addresses:
        with psycopg.connect(address, password=password) as session:
            assert session.execute("SELECT vector_dims('[1,2]'::vector)").fetchone() == (2,)
    assert ["_session?" in address for address in addresses] == [True, False, False]
    assert "Labo 2:" in site.home.databases.read_text(encoding="utf-8")
    assert "marie.dupont" in site.task("db.password", "marie.dupont")
