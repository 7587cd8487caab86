"""Test what stops an import, between two real servers; CITADELLE_PG_IMAGE spares the cluster."""
# ruff: noqa: S608  # the SQL is made of constants

import re
from dataclasses import dataclass

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases.imports import obstacles, workers
from citadelle.model.parsing.quoting import identifier
from tests.databases._pair import CLEAN_UP, PREPARE
from tests.databases._server import BASE, OWNER, until

# What release 1.5.0 did to a table without a key; it recorded nothing.
RELEASED_SCRIPT = """
CREATE ROLE citadelle LOGIN REPLICATION BYPASSRLS; GRANT SELECT ON public.t TO citadelle;
ALTER TABLE public.t REPLICA IDENTITY FULL; CREATE PUBLICATION citadelle FOR TABLE public.t;
"""
IDENTITIES = """
SELECT string_agg(relname || ':' || relreplident::text, ' ' ORDER BY relname) FROM pg_class
WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace;
"""
KEYED = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, -1), (2, 2);"
KEYLESS = "CREATE TABLE t (id int, n int); INSERT INTO t VALUES (1, -1), (2, 2);"
WITH_JSON = "CREATE TABLE t (id int, vu json); INSERT INTO t VALUES (1, '{}'), (2, '{}');"
DELETE = "DELETE FROM t WHERE id = 2;"


@pytest.mark.parametrize(
    ("sql", "named"),
    [
        (WITH_JSON, r"colonne vu \(json\)"),
        ("CREATE TABLE t (x xml[], p point);", r"(?s)x \(xml\[\]\).*p \(point\)"),
        ("CREATE DOMAIN d json; CREATE TYPE c AS (d d); CREATE TABLE t (c c);", "colonne c"),
        ("CREATE TABLE t (id int PRIMARY KEY DEFERRABLE, b box);", "colonne b"),
        (f"{WITH_JSON} ALTER TABLE t REPLICA IDENTITY FULL;", "colonne vu"),
        ("CREATE TABLE t (a int, b int GENERATED ALWAYS AS (a) STORED PRIMARY KEY);", "générée b"),
        (f"{KEYLESS} SELECT lo_create(0);", "grands objets"),
    ],
)
def test_script_refuses_before_it_changes_the_source(pair, sql, named):
    pair.there.as_owner(f"CREATE TABLE autre (n int); {sql}")
    before = pair.schema()

    with pytest.raises(CitadelleError, match=named):
        pair.there.sql(PREPARE)

    assert pair.schema() == before
    assert pair.there.sql("SELECT to_regrole('citadelle');") == ""


@dataclass(frozen=True)
class Case:
    """A schema that stops a subscription, what is ``said`` beforehand, and PostgreSQL's ``error``.

    ``here`` changes the loaded schema, ``write`` runs on the source after the copy, and ``remedy``
    runs here.
    """

    said: str
    error: str
    schema: str
    remedy: str
    here: str = ""
    write: str = ""


UNQUALIFIED = """
CREATE FUNCTION un() RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION f(int) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN un() = 1; END';
"""
BLOCKING = {
    "column": Case(
        "la colonne n (integer) manque",
        "missing replicated column",
        KEYED,
        here="ALTER TABLE t DROP n;",
        remedy="ALTER TABLE t ADD n int;",
    ),
    "type": Case(
        "la colonne n est smallint ici, et ne garderait pas toute valeur de integer",
        "out of range",
        KEYED,
        here="ALTER TABLE t ALTER n TYPE smallint;",
        write="UPDATE t SET n = 100000;",
        remedy="ALTER TABLE t ALTER n TYPE int;",
    ),
    "not null": Case(
        "la colonne n n'est NOT NULL qu'ici",
        "not-null constraint",
        KEYED,
        here="ALTER TABLE t ALTER n SET NOT NULL;",
        write="UPDATE t SET n = NULL;",
        remedy="ALTER TABLE t ALTER n DROP NOT NULL;",
    ),
    "required column": Case(
        "la colonne m ne recevra aucune valeur",
        "not-null constraint",
        KEYED,
        here="ALTER TABLE t ADD m int NOT NULL;",
        remedy="ALTER TABLE t ALTER m SET DEFAULT 0;",
    ),
    "no key here": Case(
        "n'a pas ici sa clé (id)",
        "neither REPLICA IDENTITY index nor PRIMARY KEY",
        KEYED,
        here="ALTER TABLE t DROP CONSTRAINT t_pkey;",
        write=DELETE,
        remedy="ALTER TABLE t ADD PRIMARY KEY (id);",
    ),
    "other key here": Case(
        "ne désigne pas ses lignes par n",
        "did not send replica identity column",
        KEYED,
        here="ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (n);",
        write=DELETE,
        remedy="ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id), ALTER n DROP NOT NULL;",
    ),
    "published here": Case(
        "publiée ici sans clé",
        "does not have a replica identity",
        KEYLESS,
        here="CREATE PUBLICATION cdc FOR TABLE t;",
        write=DELETE,
        remedy="ALTER TABLE t REPLICA IDENTITY FULL;",
    ),
    "forced policies": Case(
        "ALTER TABLE public.t NO FORCE ROW LEVEL SECURITY;",
        "row-level security enabled",
        f"{KEYED} ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;",
        remedy="ALTER TABLE t NO FORCE ROW LEVEL SECURITY;",
    ),
    "read-only owner": Case(
        "GRANT INSERT ON public.t TO owner;",
        "permission denied",
        f"{KEYED} REVOKE INSERT ON t FROM {OWNER};",
        remedy=f"GRANT INSERT ON t TO {OWNER};",
    ),
    "unvalidated check": Case(
        "la contrainte positif est NOT VALID",
        "violates check constraint",
        f"{KEYED} ALTER TABLE t ADD CONSTRAINT positif CHECK (n > 0) NOT VALID;",
        remedy="ALTER TABLE t DROP CONSTRAINT positif;",
    ),
    "unvalidated domain": Case(
        "la contrainte positif est NOT VALID",
        "violates check constraint",
        f"CREATE DOMAIN d int; {KEYED} ALTER TABLE t ALTER n TYPE d; "
        "ALTER DOMAIN d ADD CONSTRAINT positif CHECK (VALUE > 0) NOT VALID;",
        remedy="ALTER DOMAIN d DROP CONSTRAINT positif;",
    ),
}
RISKY = {
    "function": Case(
        "ALTER FUNCTION public.f(integer) SET search_path",
        "does not exist",
        f"{KEYED} {UNQUALIFIED} ALTER TABLE t ADD CHECK (f(n));",
        remedy="ALTER FUNCTION f SET search_path = public;",
    ),
    "append-only owner": Case(
        "GRANT DELETE ON public.t TO owner;",
        "permission denied",
        f"{KEYED} REVOKE DELETE ON t FROM {OWNER};",
        write=f"RESET ROLE; {DELETE}",
        remedy=f"GRANT DELETE ON t TO {OWNER};",
    ),
}


def load(pair, case):
    """Follow the manual up to `db.import`."""
    pair.create(case.schema)
    pair.here.as_owner(case.here)
    pair.there.sql(PREPARE)


def assert_stops_until_the_remedy(pair, case):
    """Subscribe in spite of what was said."""
    pair.subscribe()
    if case.write:
        pair.follow()
        pair.there.as_owner(case.write)
    with pytest.raises(CitadelleError, match=case.error) as stopped:
        pair.follow()
    assert case.said in str(stopped.value)
    assert pair.stalled() == [BASE]
    assert pair.metrics()[1] > 0

    pair.here.as_owner(case.remedy)
    pair.follow()

    rows = "SELECT id FROM public.t ORDER BY id;"
    assert pair.here.sql(rows) == pair.there.sql(rows)


@pytest.mark.parametrize("case", BLOCKING.values(), ids=BLOCKING)
def test_obstacle_is_refused_before_a_slot_exists(pair, case):
    load(pair, case)

    with pytest.raises(CitadelleError, match=re.escape(case.said)):
        pair.begin()

    assert pair.there.sql("SELECT count(*) FROM pg_replication_slots;") == "0"
    assert_stops_until_the_remedy(pair, case)
    assert pair.job.current_obstacles() == []


@pytest.mark.parametrize("case", RISKY.values(), ids=RISKY)
def test_risk_is_only_a_warning(pair, case):
    load(pair, case)

    assert case.said in " ".join(pair.job.check(BASE, ""))
    assert_stops_until_the_remedy(pair, case)


def test_amounts_that_are_declared_in_another_locale_are_refused(pair):
    pair.create("CREATE TABLE t (prix money); INSERT INTO t VALUES (1234.5);")
    pair.there.sql(f"ALTER DATABASE {identifier(BASE)} SET lc_monetary = 'fr_FR.utf8'; {PREPARE}")
    pair.declare(None, BASE, {"lc_monetary": "C"}, {})

    with pytest.raises(CitadelleError, match="partiraient en fr_FR") as refused:
        pair.begin()
    pair.there.sql(str(refused.value).partition("là-bas ")[2].replace("NOM", identifier(BASE)))
    pair.begin()
    pair.follow()

    assert pair.here.sql("SELECT prix::numeric FROM public.t;") == "1234.50"


def test_everything_is_listed_at_once(pair):
    pair.create(f"{KEYED} CREATE TABLE absente (n serial);")
    pair.here.as_owner("DROP TABLE absente; INSERT INTO t VALUES (1);")
    pair.there.sql(PREPARE)

    with pytest.raises(CitadelleError) as refused:
        pair.job.check(BASE, "")

    for words in ("public.absente (absente)", "absente_n_seq (absente)", "public.t (pleine)"):
        assert words in str(refused.value)


@pytest.mark.parametrize(
    ("sql", "said"),
    [
        ("ALTER ROLE citadelle NOBYPASSRLS;", "ne lirait pas tout"),
        ("SELECT pg_create_physical_replication_slot('{slot}');", "déjà le slot"),
        (
            "SELECT pg_create_physical_replication_slot('s' || n) FROM generate_series(1, 8) n;",
            "trois slots libres",
        ),
    ],
)
def test_source_that_cannot_serve_the_copy_is_refused(pair, sql, said):
    pair.create(KEYED)
    pair.there.sql(PREPARE + sql.format(slot=pair.job._slot))

    with pytest.raises(CitadelleError, match=said):
        pair.job.check(BASE, "")


def test_types_are_comparable_as_postgresql_says(pair):
    """The catalog query must agree with the type cache, which DISTINCT and the worker both use."""
    pair.here.sql(r"""
        CREATE EXTENSION citext SCHEMA public; CREATE EXTENSION hstore SCHEMA public;
        CREATE TABLE public.t ();
        SELECT format('ALTER TABLE public.t ADD %I %s', t.typname, t.oid::regtype)
        FROM pg_type t LEFT JOIN pg_type e ON e.oid = t.typelem
        WHERE coalesce(e.typtype, t.typtype) IN ('b', 'e', 'd', 'r', 'm') \gexec""")
    columns = obstacles.read_tables(pair.here.sql)["public", "t"].columns
    trials = (
        f"SELECT DISTINCT {identifier(name)} FROM public.t;\n\\echo :ERROR\n" for name in columns
    )
    errors = pair.here.sql("\\set ON_ERROR_STOP off\n" + "".join(trials)).split()

    failed = {name for name, error in zip(columns, errors, strict=True) if error == "true"}
    assert {name for name, column in columns.items() if not column.comparable} == failed
    assert {"json", "_xml", "box"} <= failed


ACCEPTED = """
CREATE TABLE cle (id int PRIMARY KEY, vu json);
CREATE TABLE rien (id int PRIMARY KEY, vu json); ALTER TABLE rien REPLICA IDENTITY NOTHING;
CREATE TABLE sans (id int, vu jsonb, nom varchar(9)[]);
CREATE TABLE voulue (id int); ALTER TABLE voulue REPLICA IDENTITY FULL;
CREATE TABLE differee (id int PRIMARY KEY DEFERRABLE);
CREATE TABLE indexee (id int NOT NULL, vu json); CREATE UNIQUE INDEX i ON indexee (id);
ALTER TABLE indexee REPLICA IDENTITY USING INDEX i;
CREATE TABLE perdue (id int NOT NULL); CREATE UNIQUE INDEX p ON perdue (id);
ALTER TABLE perdue REPLICA IDENTITY USING INDEX p; DROP INDEX p;
"""
TABLES = re.findall(r"CREATE TABLE (\w+)", ACCEPTED)


@pytest.mark.parametrize("dumped", ["before", "after"])
def test_identities_are_restored_on_both_sides(pair, dumped):
    """A schema that is dumped after the script has its identities and its publication."""
    pair.there.as_owner(ACCEPTED + "".join(f"INSERT INTO {t} VALUES (1), (2);" for t in TABLES))
    original = pair.schema()
    pair.there.sql(PREPARE + PREPARE)
    later = re.sub(r"(?m)^GRANT .* TO citadelle;", "", pair.schema())
    pair.here.sql(original if dumped == "before" else later)
    warnings = []
    pair.begin(lambda *texts: warnings.extend(texts))
    pair.follow()
    for table in TABLES:
        pair.there.as_owner(
            f"UPDATE {table} SET id = 3 WHERE id = 1; DELETE FROM {table} WHERE id = 2"
        )
    pair.follow()
    assert (warnings, pair.stalled(), pair.metrics()) == ([], [], [0, 0])
    with pytest.raises(CitadelleError, match="suit encore cette base"):
        pair.there.sql(CLEAN_UP)

    differences = pair.finish()
    pair.there.sql(CLEAN_UP + CLEAN_UP)

    assert differences == []
    # An identity whose index was dropped acts as NOTHING.
    expected = "cle:d differee:d indexee:i perdue:n rien:n sans:d voulue:f"
    assert pair.there.sql(IDENTITIES) == expected
    assert pair.here.sql(IDENTITIES).replace("perdue:d", "perdue:n") == expected
    assert "citadelle" not in pair.schema()
    assert pair.there.sql("SELECT to_regrole('citadelle');") == ""
    for table in TABLES:
        assert pair.here.as_owner(f"UPDATE {table} SET id = id + 1 RETURNING id;") == "4"


def test_clean_up_leaves_the_other_databases_ready(pair):
    pair.there.sql("CREATE DATABASE autre; REVOKE CONNECT ON DATABASE autre FROM PUBLIC;")
    pair.there.sql(PREPARE)
    pair.there.sql(PREPARE, "autre")

    pair.there.sql(CLEAN_UP)

    assert pair.there.sql("SELECT has_database_privilege('citadelle', 'autre', 'CONNECT');") == "t"
    pair.there.sql(CLEAN_UP, "autre")
    assert pair.there.sql("SELECT to_regrole('citadelle');") == ""


def test_policies_that_are_no_longer_forced_are_a_difference(pair):
    case = BLOCKING["forced policies"]
    load(pair, case)
    pair.here.as_owner(case.remedy)
    pair.begin()

    assert pair.finish() == ["Absents ici : FORCE ROW LEVEL SECURITY ON public.t."]


def test_import_that_release_1_5_0_began_gets_its_remedy_and_ends(pair):
    pair.create(WITH_JSON)
    pair.there.sql(RELEASED_SCRIPT)
    case = Case(
        "sa colonne vu (json) ne se compare pas",
        "could not identify an equality operator",
        WITH_JSON,
        write=DELETE,
        remedy="ALTER TABLE t ALTER vu TYPE jsonb;",
    )
    with pytest.raises(CitadelleError, match="rejouez-y"):
        pair.begin()

    assert_stops_until_the_remedy(pair, case)
    pair.there.sql(PREPARE)
    until(lambda: pair.stalled() == [])

    assert pair.finish() == []
    pair.there.sql(CLEAN_UP)
    assert pair.there.sql(IDENTITIES) == "t:f", "nothing says that the site had not chosen it"


def test_lost_slot_ends_the_wait(pair):
    pair.create(KEYED)
    pair.there.sql(PREPARE)
    pair.begin()
    pair.follow()
    pair.here.sql("ALTER SUBSCRIPTION citadelle_import DISABLE;")
    until(lambda: not pair.there.sql("SELECT pid FROM pg_stat_replication;"))
    pair.there.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots;")
    pair.here.sql("ALTER SUBSCRIPTION citadelle_import ENABLE;")

    with pytest.raises(CitadelleError, match="n'a plus le WAL"):
        pair.follow()

    assert (pair.stalled(), pair.metrics()[0]) == ([BASE], 1)


def test_import_gets_through_a_large_transaction_that_the_source_skips(pair):
    """The source is silent meanwhile. The standbys' timeout is scaled down, like the view."""
    pair.create(KEYED)
    pair.there.sql(PREPARE)
    pair.here.stop()
    pair.here.start("-c shared_preload_libraries=announce -c wal_receiver_timeout=200ms")
    try:
        pair.begin()
        pair.follow()
        pair.here.sql("SELECT pg_reload_conf();")
        pair.there.as_owner(
            "CREATE MATERIALIZED VIEW v AS SELECT generate_series(1, 2000000) WITH NO DATA; "
            f"REFRESH MATERIALIZED VIEW v; {DELETE}"
        )

        pair.follow()

        assert pair.here.as_owner("SELECT id FROM t;") == "1"
        assert (pair.stalled(), pair.metrics()) == ([], [0, 0])
        assert pair.here.sql("SHOW wal_receiver_timeout;") == "200ms"
    finally:
        pair.here.stop()
        pair.here.start()


def test_each_subscription_takes_one_of_three_places(pair):
    pair.create(KEYED)
    pair.there.sql(PREPARE)
    pair.begin()

    assert workers.places(pair.here, "pg1") == workers.Places(3, [BASE])
