"""Test that an import keeps settings, types and contents; CITADELLE_PG_IMAGE spares the cluster."""
# ruff: noqa: S608  # the SQL is made of constants

import re
import threading
from contextlib import contextmanager

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases.imports import contents, obstacles
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.parsing.quoting import identifier, literal
from tests.databases._pair import PREPARE
from tests.databases._server import BASE, OWNER, until

DATABASE = f"DATABASE {identifier(BASE)}"
# The script of release 1.6.0 did not record the names of the custom settings.
PREPARE_1_6_0 = f"{PREPARE} ALTER ROLE citadelle RESET citadelle.custom_settings;"
DOSES = """
CREATE TABLE t (id int PRIMARY KEY, dose numeric(8,3), nom text);
INSERT INTO t SELECT n, 0.125, 'Durand' FROM generate_series(1, 100) AS n;
"""
SERVER = {
    "timezone": "America/Martinique",
    "default_text_search_config": "pg_catalog.french",
    "datestyle": "SQL, DMY",
    "intervalstyle": "sql_standard",
    "lc_monetary": "fr_FR.utf8",
    "lc_time": "fr_FR.utf8",
    "bytea_output": "escape",
    "extra_float_digits": "0",
    "search_path": 'public, "Autre"',
    "array_nulls": "off",
    "xmloption": "document",
    "standard_conforming_strings": "off",
    "quote_all_identifiers": "on",
    "transform_null_equals": "on",
    "app.site": "l'été",
}
SENSITIVE = """
CREATE TABLE t (id int PRIMARY KEY, vu timestamptz, duree interval, prix money, noms text[],
  note xml, brut bytea, part float8);
INSERT INTO t VALUES (1, '2026-02-01 02:00Z', '-1 day +2 hours', 1234.5, ARRAY[NULL, 'NULL'],
  'a<b/>', 'é', 0.1::float8 + 0.2);
"""
QUESTIONS = r"""
SELECT *, vu::date, to_char(vu, 'TMMonth'), noms[1] IS NULL FROM t;
SELECT to_tsvector('les chevaux'), '01/02/2026'::date, '{NULL}'::text[], length('a\nb'),
  NULL = NULL, quote_ident('a'), current_setting('app.site'), current_setting('xmloption');
"""


@contextmanager
def configured(server, settings):
    """Give settings to a whole server."""
    lines = "".join(f"{name} = {literal(value)}\n" for name, value in settings.items())

    def write(text):
        loaded = server.sql("SELECT pg_conf_load_time();")
        server.sh('printf %s "$1" > $PGDATA/postgresql.auto.conf; pg_ctl reload', text)
        until(lambda: server.sql("SELECT pg_conf_load_time();") != loaded)

    write(lines)
    try:
        yield
    finally:
        write("")


def ask(server, sql):
    """Return what the application gets in a session of its own."""
    return server.sh('PGDATABASE="$1" psql -XAt -U "$2" -c "$3" 2> /dev/null', BASE, OWNER, sql)


def start(pair, schema=DOSES, here=""):
    pair.create(schema)
    pair.here.as_owner(here)
    pair.there.sql(PREPARE)
    pair.begin()
    pair.follow()


def assert_finish_refuses(pair, said):
    with pytest.raises(CitadelleError, match=re.escape(said)) as refused:
        pair.finish()
    assert "Durand" not in str(refused.value)
    assert pair.job.known()
    assert pair.there.sql("SELECT count(*) FROM pg_replication_slots;") == "1"


def test_same_queries_give_the_same_answers(pair):
    pair.create(SENSITIVE)
    with configured(pair.there, SERVER):
        pair.there.sql(f"SET standard_conforming_strings = on; {PREPARE}")
        pair.begin()
        pair.compare()
        assert pair.job.differences() == []
        pair.there.sql("INSERT INTO public.t SELECT 2, vu, duree, prix, noms, note FROM public.t;")

        assert pair.finish() == []
        assert ask(pair.here, QUESTIONS) == ask(pair.there, QUESTIONS)
    undeclarable = {"standard_conforming_strings", "quote_all_identifiers"}
    assert dict(pair.database.settings).keys() >= SERVER.keys() - undeclarable


def test_most_specific_setting_wins_and_is_declared_where_it_applies(pair):
    pair.there.sql(f"""
        ALTER {DATABASE} SET timezone = 'Asia/Tokyo'; ALTER {DATABASE} SET work_mem = '9MB';
        ALTER {DATABASE} SET log_temp_files = 0; ALTER {DATABASE} SET app.jwt_secret = 'abc';
        ALTER ROLE {OWNER} IN {DATABASE} SET timezone = 'Europe/Paris';""")
    with configured(pair.there, {"timezone": "America/Martinique"}):
        start(pair)
        pair.there.sql(f"ALTER {DATABASE} SET default_transaction_read_only = on;")
        differences = pair.finish()

    declared = dict(pair.database.settings)
    assert isinstance(declared.pop("app.jwt_secret"), SecretSetting)
    assert declared == {"timezone": "Asia/Tokyo", "work_mem": "9MB"}
    assert pair.role.settings == (("timezone", "Europe/Paris"),)
    assert ask(pair.here, "SHOW timezone") == "Europe/Paris\n"
    assert [text.split()[1] for text in differences] == [
        "default_transaction_read_only",
        "log_temp_files",
    ]


def test_setting_without_an_equivalent_is_refused_until_one_is_declared(pair):
    pair.create(DOSES)
    pair.there.sql(f"{PREPARE} ALTER {DATABASE} SET lc_time = 'C';")
    pair.there.sql(
        "UPDATE pg_db_role_setting SET setconfig = '{TimeZone=localtime}' WHERE setrole = 0;"
    )

    with pytest.raises(CitadelleError, match="timezone de l'ancien serveur vaut « localtime »"):
        pair.begin()

    assert not pair.job.known()
    pair.declare(None, BASE, {"timezone": "Europe/Paris"}, {})
    pair.begin()


def test_import_that_release_1_6_0_began_ends_with_the_settings(pair):
    """Its remedy for amounts hides the server's lc_monetary, and it allowed a narrower type."""
    pair.create("CREATE TABLE t (id int PRIMARY KEY, prix money); INSERT INTO t VALUES (1, 1.5);")
    pair.here.as_owner("ALTER TABLE t ALTER id TYPE smallint;")
    pair.there.sql(f"{PREPARE_1_6_0} ALTER ROLE citadelle IN {DATABASE} SET lc_monetary = 'C';")
    question = "SELECT *, '2026-02-01 02:00Z'::timestamptz FROM t ORDER BY id"
    with configured(pair.there, {"timezone": "America/Martinique", "lc_monetary": "fr_FR.utf8"}):
        pair.subscribe()
        pair.job.carry_settings(pair.declare)
        assert "lc_monetary" not in dict(pair.database.settings)
        pair.there.as_owner("INSERT INTO t VALUES (2, 1234.5);")

        differences = pair.finish()

        assert [text for text in differences if "rejouez là-bas" not in text] == []
        assert len(differences) == 1
        assert ask(pair.here, question) == ask(pair.there, question)


def test_doses_that_release_1_6_0_rounded_stop_the_cutover(pair):
    pair.create(DOSES)
    pair.here.as_owner("ALTER TABLE t ALTER dose TYPE numeric(8,1);")
    pair.there.sql(PREPARE_1_6_0)
    pair.subscribe()

    assert_finish_refuses(pair, "la colonne dose est numeric(8,1) ici")


# Each has the type at the source, then here.
NARROWER = [
    ("numeric(8,3)", "numeric(8,1)"),
    ("numeric(8,3)", "numeric(8,4)"),
    ("numeric", "numeric(30,10)"),
    ("numeric(8,3)[]", "numeric(8,1)[]"),
    ("numeric(8,3)", "double precision"),
    ("bigint", "numeric(10)"),
    ("double precision", "real"),
    ("timestamptz", "timestamp"),
    ("timestamp", "timestamptz"),
    ("timestamp", "timestamp(0)"),
    ("timestamp", "date"),
    ("interval", "interval day"),
    ("text", "varchar(9)"),
    ("varchar(9)", "char(9)"),
    ("int", "int[]"),
    *((name, name) for name in ("dose", "dose[]", "prise", "etat", "plage")),
]
TYPES = """
CREATE DOMAIN dose AS numeric(8,{0}); CREATE TYPE prise AS (n int, d numeric(8,{0}));
CREATE TYPE etat AS ENUM ('a', '{0}'); CREATE TYPE plage AS RANGE (subtype = dose);
"""
WIDER = [
    ("numeric(8,3)", "numeric(10,4)", "0.125"),
    ("numeric(8,3)[]", "numeric(10,4)[]", "{0.125}"),
    ("numeric(8,3)", "numeric", "0.125"),
    ("int", "bigint", "-1"),
    ("int", "numeric(12,2)", "7"),
    ("real", "double precision", "0.1"),
    ("varchar(9)", "varchar(10)", "é"),
    ("char(9)", "text", "é"),
    ("timestamp(0)", "timestamp(3)", "2026-01-01"),
    ("timestamp", "timestamp(6)", "2026-01-01"),
    ("json", "jsonb", '{"b":1,  "a":2}'),
    ("point", "text", "(0.1,2)"),
    ("dose", "numeric(8,3)", "0.125"),
    ("etat", "etat", "a"),
    ("prise", "prise", "(1,0.125)"),
    ("plage", "plage", "[0.125,1)"),
]


def table_of(types):
    return f"CREATE TABLE t ({', '.join(f'c{n} {name}' for n, name in enumerate(types))});"


def test_types_that_cannot_hold_the_values_are_refused(pair):
    pair.there.as_owner(TYPES.format(3) + table_of(there for there, _ in NARROWER))
    pair.here.as_owner(TYPES.format(1) + table_of(here for _, here in NARROWER))
    pair.there.sql(PREPARE)

    with pytest.raises(CitadelleError, match=r"c0 est numeric\(8,1\) ici"):
        pair.begin()

    found = " ".join(obstacles.find(pair.there.sql, pair.here.sql).blocking)
    assert re.findall(r"colonne c(\d+)", found) == [str(n) for n in range(len(NARROWER))]
    assert not pair.job.known()


def test_wider_types_are_imported_and_compared(pair):
    key = "ALTER TABLE t ADD PRIMARY KEY (c0, c3);"
    values = ", ".join(literal(value) for *_, value in WIDER)
    pair.there.as_owner(TYPES.format(3) + table_of(there for there, *_ in WIDER) + key)
    pair.there.as_owner(f"INSERT INTO t VALUES ({values}); {'RESET ROLE;' + PREPARE}")
    pair.here.as_owner(TYPES.format(3) + table_of(here for _, here, _ in WIDER) + key)
    pair.begin()
    pair.compare()

    assert pair.finish() == []


SAME_COUNT = "public.t : 100 lignes des deux côtés, mais d'autres valeurs."
# Each has SQL for this side, SQL for the source, and what is said.
DAMAGE = {
    "rows deleted": ("DELETE FROM t WHERE id > 60;", "", "public.t : 60 lignes ici, et 100 là-bas"),
    "value changed": ("UPDATE t SET dose = 0.126 WHERE id = 7;", "", SAME_COUNT),
    "row replaced": ("DELETE FROM t WHERE id = 7; INSERT INTO t VALUES (0);", "", SAME_COUNT),
    "changed then frozen": ("UPDATE t SET nom = '' WHERE id = 7; VACUUM FULL t;", "", SAME_COUNT),
    "column replaced": ("ALTER TABLE t DROP nom, ADD nom text DEFAULT 'x';", "", SAME_COUNT),
    "rewritten there": ("", "ALTER TABLE t ALTER nom TYPE text USING upper(nom);", SAME_COUNT),
    "other default": (
        "ALTER TABLE t ADD lit int DEFAULT 1;",
        "ALTER TABLE t ADD lit int DEFAULT 2;",
        SAME_COUNT,
    ),
    "column added there": ("", "ALTER TABLE t ADD lit int DEFAULT 2;", "il lui manque ici lit"),
    "update not published": (
        "",
        "RESET ROLE; ALTER PUBLICATION citadelle SET (publish = 'insert'); UPDATE t SET dose = 1;",
        SAME_COUNT,
    ),
}


@pytest.mark.parametrize(("here", "there", "said"), DAMAGE.values(), ids=DAMAGE)
def test_damage_after_the_bulk_comparison_stops_the_cutover(pair, here, there, said):
    start(pair)
    pair.compare()
    pair.here.as_owner(here)
    pair.there.as_owner(there)

    assert_finish_refuses(pair, said)


def test_difference_is_told_before_the_cutover_and_the_manual_repairs_it(pair):
    start(pair, f"{DOSES} CREATE TABLE vide (); CREATE TABLE sans AS TABLE t;")
    pair.here.as_owner("UPDATE sans SET dose = 1 WHERE id = 7;")

    with pytest.raises(CitadelleError, match=r"public\.sans : 100 lignes des deux côtés"):
        pair.compare()
    assert_finish_refuses(pair, "public.sans")

    pair.there.sql("ALTER PUBLICATION citadelle DROP TABLE public.sans;")
    pair.compare()
    pair.here.as_owner("TRUNCATE sans;")
    pair.there.sql(PREPARE)
    pair.compare()
    assert pair.finish() == []
    left = "SELECT count(*) FROM pg_description WHERE classoid = 'pg_subscription'::regclass;"
    assert pair.here.sql(left) == "0"


def test_rows_of_an_unlogged_table_stop_the_cutover(pair):
    start(pair, f"{DOSES} CREATE UNLOGGED TABLE cache AS TABLE t;")
    pair.compare()

    assert_finish_refuses(pair, "public.cache : 0 ligne ici, et 100 là-bas")
    pair.there.as_owner("TRUNCATE cache;")
    assert pair.finish() == ["Contenu non répliqué : public.cache."]


def test_writes_during_the_comparison_are_no_difference(pair):
    start(pair, f"{DOSES} CREATE TABLE file (n int);")
    writes = """DO $$ BEGIN FOR n IN 1..3000 LOOP
      UPDATE t SET dose = n % 2 WHERE id = 1; UPDATE t SET nom = nom WHERE id = n % 100;
      DELETE FROM file; INSERT INTO file VALUES (n % 2); COMMIT; PERFORM pg_sleep(0.002);
    END LOOP; END $$;"""
    writer = threading.Thread(target=pair.there.as_owner, args=(writes,))
    writer.start()
    while writer.is_alive():
        pair.compare()
    pair.here.as_owner("UPDATE t SET nom = nom WHERE id = 50;")

    assert pair.finish() == []


def test_cutover_hashes_only_the_rows_that_were_written_since(pair, monkeypatch):
    """The stand-in for the hash fails on any other row."""
    start(pair)
    pair.compare()
    pair.there.as_owner("UPDATE t SET dose = 2 WHERE id = 7; DELETE FROM t WHERE id = 8;")
    monkeypatch.setattr(contents.Comparison, "_hash", lambda *_: "(1 / (c1 = 2)::int)")

    assert pair.finish() == []


def test_application_code_never_runs_as_the_superuser(pair):
    """The planner evaluates an index's expression, and an owner may lack its own privileges."""
    start(pair)
    pair.here.as_owner("""
        CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN 1; END';
        CREATE INDEX ON t ((id + f())); REVOKE SELECT ON t FROM owner;
        CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
          BEGIN PERFORM set_config('role', 'none', true);
          EXCEPTION WHEN insufficient_privilege THEN NULL; END;
          RAISE 'run by %, read-only %', CURRENT_USER, current_setting('transaction_read_only');
        END $$;""")

    with pytest.raises(CitadelleError, match="run by owner, read-only on"):
        pair.compare()

    pair.here.as_owner("DROP FUNCTION f CASCADE;")
    pair.compare()
    assert pair.here.sql("SELECT has_table_privilege('owner', 'public.t', 'SELECT');") == "f"


def test_other_encoding_and_other_partitions_are_compared(pair):
    pair.there.sql(
        f"DROP {DATABASE}; CREATE {DATABASE} OWNER {OWNER} TEMPLATE template0 "
        "ENCODING LATIN1 LOCALE 'C';",
        "postgres",
    )
    name = '"Été {0} :x \\ \'"'
    table = f'CREATE TABLE {name} ("clé" text PRIMARY KEY, age text, key int)'
    pair.there.as_owner(f"{table}; INSERT INTO {name} VALUES ('é', 'à', 1); RESET ROLE; {PREPARE}")
    pair.here.as_owner(
        f'{table} PARTITION BY LIST ("clé"); CREATE TABLE p PARTITION OF {name} DEFAULT;'
    )
    pair.begin()
    pair.compare()
    pair.here.as_owner("UPDATE p SET age = 'a';")
    assert_finish_refuses(pair, "1 ligne des deux côtés")

    pair.here.as_owner("UPDATE p SET age = 'à';")
    pair.finish()
