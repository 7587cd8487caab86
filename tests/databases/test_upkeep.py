"""Test updating an extension, dropping a role, and running psql from a script."""

import psycopg
import pytest

pytestmark = pytest.mark.disruptive

LEAVER = "Marie d'Arc"
WITHOUT_LEAVER = """\
databases:
  dpi: {}
  labo: {}
roles:
  # Paul reste.
  paul: {databases: {dpi: connect}}
"""
# This records whether an update script could call the application's function.
WATCH_UPDATE = """
CREATE SCHEMA watch;
CREATE TABLE watch.seen (reachable boolean);
CREATE FUNCTION watch.record() RETURNS event_trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO watch.seen VALUES (to_regprocedure('public.own()') IS NOT NULL); END $$;
CREATE EVENT TRIGGER watch ON ddl_command_start WHEN TAG IN ('ALTER EXTENSION')
EXECUTE FUNCTION watch.record();
"""


@pytest.fixture(scope="module", autouse=True)
def declared(site):
    site.apply(f"{WITHOUT_LEAVER}  {LEAVER}:\n    databases: {{dpi: read-write, labo: connect}}\n")


def test_an_extension_is_updated_in_every_database_that_has_it(site):
    """Its script has a superuser's rights, so it must not find the application's functions."""
    site.run("dpi", "dpi", "CREATE EXTENSION hstore SCHEMA public VERSION '1.4'")
    site.run("dpi", "dpi", "CREATE FUNCTION public.own() RETURNS int LANGUAGE sql RETURN 7")
    site.sql("CREATE EXTENSION hstore SCHEMA public VERSION '1.5';", "labo")
    site.sql(WATCH_UPDATE, "dpi")

    site.task("db.extension", "hstore", "--update")

    assert site.sql("SELECT bool_or(reachable) FROM watch.seen;", "dpi") == "f"
    site.sql("DROP SCHEMA watch CASCADE;", "dpi")
    behind = "SELECT name FROM pg_available_extensions WHERE installed_version <> default_version;"
    assert (site.sql(behind, "dpi"), site.sql(behind, "labo")) == ("", "")
    assert site.run("dpi", "dpi", "SELECT public.own(), ('a=>b'::hstore)['a']") == [(7, "b")]
    assert "déjà" in site.task("db.extension", "hstore", "--update", "--base", "dpi")
    assert "pas installée" in site.task("db.extension", "citext", "--update", code=2)


def test_a_dropped_role_leaves_its_data_to_the_owners(site):
    for base in ("dpi", "labo"):
        site.sql(f'CREATE SCHEMA etude AUTHORIZATION "{LEAVER}";', base)
        site.run(
            base,
            LEAVER,
            "CREATE TABLE etude.t AS SELECT lo_from_bytea(0, 'texte') AS document;"
            "CREATE VIEW etude.v AS SELECT count(*) FROM etude.t;"
            "CREATE FUNCTION etude.qui() RETURNS name SECURITY DEFINER RETURN current_user;"
            "GRANT USAGE ON SCHEMA etude TO paul; GRANT SELECT ON etude.v TO paul;"
            "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO paul",
        )
    site.sql(f'CREATE SCHEMA stray AUTHORIZATION "{LEAVER}";')
    assert "REASSIGN OWNED" in site.task("db.role", LEAVER, "--drop", "--yes", code=2)
    site.sql("DROP SCHEMA stray;")

    with psycopg.connect(**site.parameters("dpi", LEAVER)) as session:
        session.execute("DELETE FROM etude.t")
        assert "etude.qui()" in site.task("db.role", LEAVER, "--drop", "--yes")
        with pytest.raises(psycopg.OperationalError):
            session.commit()

    for base in ("dpi", "labo"):
        assert site.run(base, base, "SELECT lo_get(document) FROM etude.t") == [(b"texte",)]
    assert site.run("dpi", "paul", "SELECT *, etude.qui() FROM etude.v") == [(1, "paul")]
    assert LEAVER not in site.sql("SELECT rolname FROM pg_roles;")
    assert site.home.databases.read_text() == WITHOUT_LEAVER
    assert '"actions": []' in site.task("plan", "--json")


def test_the_functions_of_a_role_with_the_owner_profile_keep_their_rights(site):
    site.apply(f"{WITHOUT_LEAVER}  auteur: {{databases: {{dpi: owner}}}}\n")
    site.sql(
        "CREATE FUNCTION public.signe() RETURNS name SECURITY DEFINER RETURN current_user;"
        "ALTER FUNCTION public.signe() OWNER TO auteur;",
        "dpi",
    )

    assert "SECURITY DEFINER" not in site.task("db.role", "auteur", "--drop", "--yes")

    assert site.sql("SELECT public.signe();", "dpi") == "dpi"


def test_the_roles_that_are_needed_stay(site):
    for role in ("dpi", "dpi:connect", site.cluster.settings.replicator_user):
        assert "reste, car" in site.task("db.role", role, "--drop", "--yes", code=2)


@pytest.mark.parametrize("options", [("--path", "superuser"), (), ("--base", "dpi")], ids=str)
def test_psql_gives_its_exit_code_to_a_script(site, tmp_path, options):
    password = site.parameters("dpi", "dpi")["password"] + "\n" if "dpi" in options else ""
    script = tmp_path / "mes ordres.sql"
    script.write_text("SELECT 'é' || 6 * 7;\nSELECT 1 / 0;\nSELECT 'x' || 'y';\n", "utf-8-sig")

    def psql(*words, code):
        return site.task("psql", *options, *words, code=code, stdin=password)

    assert "é42" in psql("--command", "SELECT 'é' || 6 * 7", code=0)
    assert "division" in psql("-c", "SELECT 1 / 0", code=1)
    said = psql("--file", str(script), code=3)
    assert "é42" in said
    assert "xy" not in said
