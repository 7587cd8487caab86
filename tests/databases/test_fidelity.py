"""Test that databases loaded from plain PostgreSQL behave the same and can be moved back."""

import gzip
import json

import psycopg
import pytest

from citadelle.audit.controls import hba
from tests.current import _former
from tests.operator import invoke, started
from tests.probes import audit

pytestmark = pytest.mark.disruptive

NAMES = """
SET client_encoding = 'UTF8';
CREATE EXTENSION pg_trgm;
CREATE TABLE noms (nom text PRIMARY KEY);
INSERT INTO noms VALUES ('_z'), ('a'), ('de Villiers'), ('Debray'), ('été'), ('Zoé');
"""
ANSWERS = """SELECT string_agg(nom, ',' ORDER BY nom) || upper('été') || similarity('été', 't')
FROM noms"""
HOME = """
CREATE SCHEMA AUTHORIZATION {0}; SET ROLE {0};
CREATE TABLE t (nom text COLLATE "fr_FR.utf8"); INSERT INTO t VALUES ('été');
"""
AT_HOME = "SELECT nom, current_setting('timezone') FROM t"


@pytest.fixture
def former(site):
    """Yield a plain PostgreSQL server."""
    with _former.running(site.cluster) as found:
        yield found


@pytest.fixture
def load(site, tmp_path):
    """Return a function that runs db.load on some bytes."""

    def run(data, *options, **more):
        if not (path := tmp_path / "x").exists() or path.read_bytes() != data:
            path.write_bytes(data)
        return site.task("db.load", str(path), *options, **more)

    return run


def json_output(site, *task):
    """Return the JSON output of a task."""
    return json.loads(invoke(site.home, *task, "--json").stdout)


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("euro", "ENCODING LATIN9 LOCALE 'fr_FR.ISO-8859-15'"),
        ("us", "ENCODING UTF8 LOCALE 'en_US.UTF-8'"),
    ],
)
def test_text_sorts_and_matches_as_at_the_source(site, former, load, name, options):
    """This also holds in a clone of the loaded database."""
    former.sql(f"CREATE DATABASE {name} TEMPLATE template0 {options};")
    expected = former.sql(NAMES + ANSWERS, name)
    dump = former.dump("pg_dump", "--create", "--no-owner", name)

    assert " 0 différence" in load(dump.replace(b"fr_FR.ISO-8859-15", b"fr_FR@euro"))
    site.task("db.clone", name, copy := f"{name}_copie")

    assert expected.endswith("ÉTÉ0")
    assert site.run(name, name, ANSWERS) == site.run(copy, copy, ANSWERS) == [(expected,)]


def test_renamed_application_finds_its_schema_and_settings(site, former, load):
    """The dump is in UTF-16 with CRLF, and is loaded then cloned.

    Changes of collation are announced before the load.
    """
    former.sql(
        "CREATE ROLE labo; CREATE DATABASE w TEMPLATE template0 ENCODING UTF8 LOCALE 'en_GB.UTF-8';"
    )
    former.sql(HOME.format("labo") + 'CREATE TABLE u (nom text COLLATE "en_US.utf8");', "w")
    former.sql("ALTER ROLE labo IN DATABASE w SET timezone = 'Indian/Reunion';")
    dump = former.dump("pg_dump", "--create", "w").replace(b"en_GB.UTF-8", b"French_France.1252")
    dump = dump.replace(b"en_US.utf8", b"de_DE.utf8").decode().replace("\n", "\r\n")

    before = load(dump.encode("utf-16"), "--database", "autre").partition("Chargement")[0]
    site.sql("ALTER ROLE autre SET work_mem = '7MB';")
    site.task("db.clone", "autre", "encore", "db.password", "encore", "--second")

    assert "fr-FR (icu) au lieu de French_France.1252" in before
    assert "de-DE-x-icu au lieu de de_DE.utf8" in before
    for base, role in (("autre", "autre"), ("encore", "encore"), ("encore", "encore_bis")):
        assert site.run(base, role, AT_HOME, "pooled") == [("été", "Indian/Reunion")]
        assert site.run(base, role, "SHOW work_mem") == [("7MB",)]
    site.apply(
        f"{site.home.databases.read_text()}roles:\n  encore: {{settings: {{work_mem: 9MB}}}}\n"
    )
    assert site.run("encore", "encore_bis", "SHOW work_mem") == [("9MB",)]


def test_a_script_is_run_on_request_by_the_owner(site, load):
    """A script that leaves its transaction open loads nothing."""
    script = b"/* l'editeur; */ create table t as select current_user::text as nom"
    watcher = site.cluster.settings.monitoring_user
    script += f";\nGRANT SELECT ON t TO {watcher};\nGRANT INSERT ON t TO pg_monitor;\n".encode()

    assert "--script" in load(script, code=2)
    assert "sans COMMIT" in load(b"begin;" + script, "--script", code=2)
    load(script, "--script", "--base", "editeur")

    assert site.run("editeur", "editeur", "TABLE t") == [("editeur",)]
    for role, right in ((watcher, "SELECT"), ("pg_monitor", "INSERT")):
        asked = f"SELECT has_table_privilege('{role}', 't', '{right}')"
        assert site.run("editeur", "editeur", asked) == [(True,)]
    assert site.sql("SELECT datname FROM pg_database WHERE datname = 'x';") == ""


def test_a_whole_server_comes_with_its_accounts(site, former, load, tmp_path):
    """A load that is killed between two databases resumes, and no role gains a privilege."""
    former.sql("""
        CREATE ROLE rh LOGIN CREATEDB PASSWORD 'un'; ALTER ROLE rh SET timezone = 'Europe/Paris';
        CREATE ROLE lecteurs; ALTER ROLE rh SET lc_time = 'fr_FR.utf8';
        CREATE ROLE "anne.d" LOGIN PASSWORD 'deux' IN ROLE lecteurs VALID UNTIL '2099-06-30 12:00';
        SET password_encryption = md5; CREATE ROLE vieux LOGIN SUPERUSER PASSWORD 'trois';
    """)
    for name in ("paie", "planning", "refusee"):
        former.sql(f"CREATE DATABASE {name} OWNER rh TEMPLATE template0 ENCODING UTF8;")
        former.sql(HOME.format("rh") + "CREATE TABLE salaires ();", name)
    former.sql("GRANT USAGE ON SCHEMA rh TO lecteurs; GRANT SELECT ON rh.t TO lecteurs;", "paie")
    former.sql("CREATE EXTENSION dblink;", "refusee")
    dump = former.dump("pg_dumpall", "--clean")

    assert "tronqué" in load(dump[:-60], code=2)
    said = load(dump, stdin="non\n", code=2)
    assert all(word in said for word in ("dblink", "CREATEDB", "SUPERUSER", "MD5"))
    with started(site.home, "db.load", str(tmp_path / "x"), "--yes") as first:
        first.until("    planning")
    assert " 0 différence" in load(dump, "--yes", code=1)

    site.passwords |= {"rh": "un", "anne.d": "deux"}
    for name in ("paie", "planning"):
        assert site.run(name, "rh", AT_HOME, "pooled_session") == [("été", "Europe/Paris")]
    assert site.run("paie", "anne.d", "TABLE rh.t") == [("été",)]
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        site.run("paie", "anne.d", "TABLE rh.salaires")
    with pytest.raises(psycopg.OperationalError):
        site.run("planning", "anne.d", "SELECT")
    ends = {one["name"]: one["expires"] for one in json_output(site, "db.show", "paie")["roles"]}
    assert ends["anne.d"].startswith("2099-06-29")
    load(dump, "--source", "paie", "--base", "paie2")
    assert site.run("paie2", "paie2", AT_HOME) == [("été", "Europe/Paris")]


def test_audit_is_clean(site):
    """The audit covers all that the tests above loaded, once the plain server is removed."""
    audit.assert_clean(site.cluster)


TRACED = """
databases:
  soins:
    trace_reads: [public.t]
    settings:
      search_path: "$user", public
roles:
  +equipe: {settings: {timezone: America/Cayenne}}
  lea:
    groups: [equipe]
    databases: {soins: read-only}
    networks:
      - 0.0.0.0/0
"""


def test_a_dump_goes_to_a_plain_server_and_comes_back(site, former, tmp_path):
    """The dump refers to none of the cluster's own roles or objects."""
    site.apply(TRACED)
    site.run("soins", "soins", "CREATE TABLE t AS SELECT 'été' AS nom; CREATE POLICY p ON t TO lea")
    site.task(
        *(task := ("db.dump", "soins", "--create", "--to", str(path := tmp_path / "s.sql.gz")))
    )
    text = gzip.decompress(path.read_bytes()).decode()

    assert [
        w for w in ("citadelle", "read-only", site.cluster.settings.monitoring_user) if w in text
    ] == []
    former.sql(text, "postgres")
    assert former.sql("SET ROLE soins; TABLE t;", "soins") == "été"
    assert "existe déjà" in site.task(*task, code=2)
    site.task("db.load", str(path), "--base", "retour")
    assert site.run("retour", "retour", "TABLE t") == [("été",)]


def test_role_settings_come_and_go(site):
    """Members get their group's settings, and an invalid value is refused with its line."""
    site.apply(TRACED)
    assert site.run("soins", "lea", "SHOW timezone", "pooled") == [("America/Cayenne",)]
    site.write(TRACED.replace("America/Cayenne", "Nulle/Part"))
    assert "ligne 8" in site.task("up", code=2)
    site.apply(TRACED.replace("timezone: America/Cayenne", ""))
    assert site.run("soins", "lea", "SHOW timezone") != [("America/Cayenne",)]


def test_an_empty_limit_opens_nothing(site):
    """If an earlier release already left the role unrestricted, only the audit fails."""
    site.apply(TRACED)
    site.write(blank := TRACED.replace("- 0.0", "# - 0.0"))
    for task in ("up", "render"):
        assert "ligne 12" in site.task(task, code=2)

    site.apply(blank.replace("networks:", ""))
    site.apply(blank)
    assert not hba.ROLE_LIMITS_CONTROL.check(site.cluster).ok


def test_scripts_read_json(site):
    """The addresses that `db.list` gives accept a connection."""
    site.apply(TRACED)
    password = site.parameters("soins", "soins")["password"]
    (one,) = [one for one in json_output(site, "db.list")["databases"] if one["name"] == "soins"]
    for forms in one["addresses"].values():
        for form in ("url", "one_host"):
            with psycopg.connect(forms[form], password=password) as session:
                assert session.execute("SELECT current_database()").fetchone() == ("soins",)

    assert "jdbc:postgresql://" in site.task("db.list", "db.show", "soins")
    site.task("backup", "--kind", "full")
    assert json_output(site, "backup.list")["backups"][-1]["kind"] == "full"
    assert all(one["days_left"] > 0 for one in json_output(site, "certs.list")["certificates"])
    assert {one["urgency"] for one in json_output(site, "doctor")["advice"]} <= {
        "now",
        "soon",
        "later",
    }
