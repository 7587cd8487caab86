"""Test the loads and the copies that could change a value, or lose an object, without a word."""

import json

import psycopg
import pytest

from citadelle.audit.controls import roles
from citadelle.clients.postgres import run_sql
from citadelle.databases import copying
from citadelle.databases.comparison import dumps
from citadelle.databases.dump import dump_text
from citadelle.databases.dump.rewrite import Rewriter
from citadelle.databases.dump.source import Source
from citadelle.model.catalog import Database
from citadelle.model.cluster import Cluster
from tests.operator import invoke
from tests.probes import audit

pytestmark = pytest.mark.disruptive

KEY = "made-up-value-0123456789"
DUMP = f"""{dump_text.START}
SET client_encoding = 'UTF8';
SELECT pg_catalog.set_config('search_path', '', false);
{{}}
{dump_text.COMPLETE}
"""
SEEN_DURING_THE_LOAD = """
CREATE MATERIALIZED VIEW public.seen AS
SELECT current_setting('app.jwt_secret') AS key, current_setting('app.token') AS token,
  EXISTS (SELECT FROM pg_db_role_setting WHERE setconfig::text ~ 'app[.](jwt_secret|token)'
    AND setrole = to_regrole('citadelle_load')) AS exposed WITH NO DATA;
REFRESH MATERIALIZED VIEW public.seen;
"""
PRICES = "CREATE TABLE public.prix (m money);\nCOPY public.prix (m) FROM stdin;\n\\N\n{}\n\\.\n"
# Plain pg_restore loses the rows of each of these tables.
UNREPLAYABLE = """
CREATE FUNCTION digits(t text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT btrim(t, 'x') $$;
CREATE FUNCTION valid(t text) RETURNS bool LANGUAGE plpgsql IMMUTABLE
  AS $$ BEGIN RETURN length(digits(t)) = 1; END $$;
CREATE DOMAIN code AS text CHECK (valid(VALUE));
CREATE TABLE z_list (n int); INSERT INTO z_list VALUES (1);
CREATE FUNCTION listed(int) RETURNS bool LANGUAGE sql AS 'SELECT $1 IN (TABLE z_list)';
CREATE TABLE t (a text CHECK (valid(a)), b code, c bool GENERATED ALWAYS AS (valid(a)) STORED,
  d int CONSTRAINT known CHECK (listed(d))) PARTITION BY LIST (d);
CREATE TABLE t1 PARTITION OF t DEFAULT;
COMMENT ON CONSTRAINT known ON t IS 'l''an';
INSERT INTO t (a, b, d) VALUES ('x1', 'x2', 1);
CREATE TABLE whole (n int);
CREATE FUNCTION positive(whole) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN listed($1.n); END';
ALTER TABLE whole ADD CHECK (positive(whole)); INSERT INTO whole VALUES (1);
CREATE DOMAIN known AS int CHECK (listed(VALUE)); CREATE DOMAIN derived AS known;
CREATE TABLE parent (n derived CONSTRAINT twice CHECK (listed(n)));
CREATE TABLE child (n derived CONSTRAINT twice CHECK (listed(n))) INHERITS (parent);
INSERT INTO child VALUES (1); CREATE VIEW gathered AS SELECT array_agg(n) FROM parent;
CREATE DOMAIN past AS date CHECK (VALUE <= current_date); CREATE TABLE day (d past);
CREATE TABLE history (old day, note text CHECK (note ~ '^\\d+$'));
"""
# No role but the superuser, or nobody at all, could create these again.
BEYOND_REPLAY = """
CREATE TABLE indexed (a text); CREATE INDEX by_validity ON indexed (valid(a));
INSERT INTO indexed VALUES ('1');
CREATE TABLE late (at timestamptz CONSTRAINT future CHECK (at >= now()));
INSERT INTO late VALUES (now());
"""
SUPERUSER = """
CREATE FUNCTION public.nothing() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE EVENT TRIGGER watcher ON sql_drop EXECUTE FUNCTION public.nothing();
CREATE EXTENSION moddatetime SCHEMA public; COMMENT ON EXTENSION moddatetime IS 'à nous';
"""


@pytest.fixture
def load(site, tmp_path):
    """Run db.load on a text, and return what it printed."""

    def run(name, text, *options, code=0):
        (path := tmp_path / f"{name}.sql").write_text(text)
        return site.task("db.load", str(path), *options, code=code)

    return run


def test_amounts_are_read_in_the_locale_that_wrote_them(site, load):
    """That of the source's server is in no dump, and the owner's may not be that of the dump."""
    said = load("serveur", DUMP.format(PRICES.format("12,50 $")))
    other = "ALTER ROLE role IN DATABASE x SET lc_monetary TO 'fr_CA.UTF-8';\n"
    load("role", DUMP.format(other + PRICES.format("$12.50")))

    for name in ("serveur", "role"):
        assert site.run(name, name, "SELECT sum(m)::numeric::text FROM prix") == [("12.50",)]
    assert "lus en fr_CA.UTF-8" in said
    assert "lc_monetary=C" in load("peso", DUMP.format(PRICES.format("$ 12,50")), code=2)


def test_a_superusers_materialized_view_reads_another_roles_table(site, load):
    """Under the owner's time zone."""
    load(
        "bilan",
        DUMP.format("""ALTER ROLE bilan IN DATABASE x SET timezone TO 'Pacific/Noumea';
CREATE TABLE public.t (quand timestamptz); ALTER TABLE public.t OWNER TO gestion_bilan;
CREATE MATERIALIZED VIEW public.v AS SELECT quand::date::text FROM public.t WITH NO DATA;
ALTER MATERIALIZED VIEW public.v OWNER TO postgres;
INSERT INTO public.t VALUES ('2025-12-31 20:00+00'); REFRESH MATERIALIZED VIEW public.v;"""),
    )

    assert site.run("bilan", "bilan", "TABLE v") == [("2026-01-01",)]


def test_what_a_script_creates_outlives_the_temporary_role(site, load):
    """The script also names another owner, uses a new enum at once, and chooses a schema."""
    script = """BEGIN; CREATE SCHEMA soins; SET search_path = soins;
CREATE EXTENSION moddatetime;
CREATE TYPE etat AS ENUM ('ouvert'); ALTER TYPE etat ADD VALUE 'clos';
CREATE TABLE t (e etat DEFAULT 'clos'); alter table t owner to gestion_soins; RESET ROLE;
ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
CREATE POLICY a ON t AS RESTRICTIVE TO CURRENT_USER USING (false);
CREATE POLICY b ON t TO SESSION_USER USING (false); COMMIT;
DO $$ BEGIN PERFORM set_config('search_path', 'public', false); END $$; CREATE EXTENSION autoinc;
"""
    said = load("soins", script, "--script")

    found = """SELECT (SELECT array_agg(DISTINCT roles::text) || count(*)::text FROM pg_policies),
      (SELECT defaclrole::regrole::text FROM pg_default_acl),
      (SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'moddatetime')"""
    assert site.run("soins", "soins", found) == [(["{soins}", "2"], "soins", "soins")]
    assert "le schéma de l'extension autoinc" in said
    assert "extension moddatetime" not in said

    hidden = "DO $$ BEGIN EXECUTE format('CREATE POLICY p ON t TO %I', session_user); END $$;"
    assert "policy p" in load("cache", f"CREATE TABLE t (); {hidden}", "--script", code=2)


def test_a_key_reaches_neither_the_declaration_nor_the_trail(site, load):
    """`secrets.set` then changes it, and `up` removes a value typed by hand without showing it."""
    setting = f"ALTER DATABASE x SET \"app.jwt_secret\" TO '{KEY}';"
    file = "build/reglages/base.api.app.jwt_secret"
    said = load("api", DUMP.format(setting)) + site.task("db.clone", "api", "api2")

    assert file in said
    for name in ("api", "api2"):
        assert site.run(name, name, "SHOW app.jwt_secret") == [(KEY,)]
    site.task("secrets.set", file, stdin=f"{KEY}2\n")
    said += site.task("plan", "up")
    site.sql("ALTER DATABASE api SET app.jwt_secret = 'autre';")
    said += site.task("up")
    assert site.run("api", "api", "SHOW app.jwt_secret") == [(f"{KEY}2",)]
    assert "jwt_secret" not in site.sql("TABLE pg_db_role_setting;")
    (control,) = [one for one in roles.CONTROLS if one.identifier == "PG-38"]
    audit.assert_holds(Cluster.load(site.home), control)
    trail = invoke(site.home, "trace", "--about", "jwt_secret").stdout
    assert KEY not in said + trail + site.home.databases.read_text()
    site.task("db.drop", "api", "--yes")
    assert (site.home.path / file).read_text() == f"{KEY}2\n"


def test_load_has_the_secrets_and_the_catalog_has_none(site, load):
    """A view is filled during the load with one secret of the dump, and one of the owner."""
    token = "a b\\c'é\n%20"
    site.task("secrets.set", "build/reglages/owner-token", stdin=token)
    site.apply("roles:\n  keys: {settings: {app.token: {secret: owner-token}}}\n")
    setting = f"ALTER DATABASE x SET \"app.jwt_secret\" TO '{KEY}';"
    load("keys", DUMP.format(setting + SEEN_DURING_THE_LOAD), "--owner", "keys")

    assert site.run("keys", "keys", "TABLE seen") == [(KEY, token, False)]


def test_a_clone_has_the_rows_that_pg_restore_would_lose(site, load):
    """What cannot be replayed is named with its remedy, and written to a file."""
    load("fragile", UNREPLAYABLE, "--script")
    site.sql("ALTER DATABASE fragile SET standard_conforming_strings = off;")
    said = site.task("db.clone", "fragile", "entiere")
    site.sql("ALTER DATABASE fragile RESET ALL;")
    assert " : 2 différences" in said
    assert "Réglage standard_conforming_strings" in said
    assert site.run("entiere", "entiere", "TABLE t") == [("x1", "x2", True, 1)]
    with pytest.raises(psycopg.errors.CheckViolation):
        site.run("entiere", "entiere", "INSERT INTO t (a, d) VALUES ('1', 2)")

    site.run("fragile", "fragile", BEYOND_REPLAY)
    site.sql(SUPERUSER, "fragile")
    said = site.task("db.clone", "fragile", "partielle", code=1)

    counted = "SELECT (SELECT count(*) FROM indexed), (SELECT count(*) FROM late)"
    assert site.run("partielle", "partielle", counted) == [(1, 1)]
    for named in ("INDEX by_validity", "SET search_path", "CONSTRAINT future", "TRIGGER watcher"):
        assert named in said
    assert "moddatetime" not in said.partition("Comparée")[2]
    left_out = (site.home.build / "non-repris" / "partielle.sql").read_text()
    site.sql("ALTER FUNCTION public.valid SET search_path = public;", "partielle")
    site.run("partielle", "partielle", "DELETE FROM late")
    site.sql(left_out, "partielle")
    assert site.sql("SELECT to_regclass('public.by_validity');", "partielle") != ""
    site.task("db.drop", "partielle", "--yes", "db.drop", "fragile", "--yes")


def test_a_clone_without_any_row_keeps_a_circular_constraint(site, load):
    """pg_dump writes such a constraint apart from its table."""
    script = """CREATE TABLE t (a int);
    CREATE FUNCTION few(int) RETURNS bool BEGIN ATOMIC SELECT count(*) < 9 FROM t; END;
    ALTER TABLE t ADD CHECK (few(a));"""
    load("boucle", script, "--script")

    assert " : 1 différence" in site.task("db.clone", "boucle", "boucle2")


@pytest.mark.parametrize("budget", [dumps.CHECKSUM_BYTES, 100])
def test_the_comparison_sees_what_a_faulty_load_changes(site, monkeypatch, budget):
    """A table beyond the budget is said not to be compared."""
    name = f"temoin{budget}"
    site.task("db.add", name, "--encoding", "LATIN9")
    tables = """CREATE TABLE petite AS SELECT 'avant' AS a; CREATE SEQUENCE s; SELECT nextval('s');
    CREATE TABLE "grande\\\n""é" AS SELECT 'avant' || n AS a FROM generate_series(1, 99) AS n;
    CREATE VIEW v AS SELECT 'avant' AS a; SELECT lo_from_bytea(7, repeat('avant', 99)::bytea)"""
    site.run(name, name, tables)
    steps = Rewriter.steps

    def faulty(items):
        def changed(data):
            pairs = ((b"avant", b"apres"), (b"6176616e74", b"6170726573"), (b"', 1, t", b"', 2, t"))
            for old, new in pairs:
                data = data.replace(old, new)
            return data

        for item in items:
            if isinstance(item, dump_text.Rows):
                yield dump_text.Rows(changed(item.data), item.last)
            elif isinstance(item, dump_text.Statement):
                yield dump_text.Statement(changed(item.data).decode(item.codec), item.codec)

    monkeypatch.setattr(Rewriter, "steps", lambda self, items: steps(self, faulty(items)))
    monkeypatch.setattr(dumps, "CHECKSUM_BYTES", budget)
    source = Source.node(site.cluster.topology, site.leader, name)
    outcome = copying.copy(site.cluster, source, Database(f"{name}_faux", name), lambda _: None)
    run_sql(site.cluster.topology, site.leader, f"DROP DATABASE {name}_faux;")

    large = ["grands objets", 'public.grande\\\n"é']
    differing = sorted(["public.petite", "valeurs des séquences", *large * (budget > 100)])
    assert outcome.differences == [
        "Définitions différentes : VIEW public.v.",
        f"Contenu différent : {' ; '.join(differing)}.",
    ]
    assert [one.partition("le contenu de ")[2] for one in outcome.unchecked] == [
        " ; ".join(large)
    ] * (budget == 100)


def test_the_cluster_has_no_drift_and_passes_the_audit(site):
    """With the databases of the tests above."""
    assert json.loads(site.task("plan", "--json"))["actions"] == []
    audit.assert_clean(Cluster.load(site.home))
