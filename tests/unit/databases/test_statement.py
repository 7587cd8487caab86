"""Test what the parser finds in the statements of a dump, and what is compared of them."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases.comparison import dumps
from citadelle.databases.dump import dump_locales, dump_text, dumpall
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.rewrite import Rewriter, Roles
from citadelle.databases.dump.statement import Statement

ROLES = Roles("dpi", merged=frozenset({"avant"}), former="avant")


def items(text, encoding="utf-8"):
    """Return the items of a script."""
    return dump_text.read([text.encode(encoding)], script=True)


def survey(text):
    """Return the survey of a script."""
    return Survey.of(items(text), script=True)


def sent_bytes(text, encoding="utf-8"):
    """Return the bytes that a script becomes."""
    own = survey(text).own_collations
    rewriter = Rewriter(ROLES, set(), {}, script=True, own_collations=own)
    return b"\n".join(step.statement.data for step in rewriter.steps(items(text, encoding)))


@pytest.mark.parametrize(
    "text",
    [
        "CREATE TABLE t (nb_collation int CHECK (nb_collation = 0 OR t.collation = de_DE));",
        'CREATE VIEW v AS SELECT t.collate "de_DE", 1 AS collate FROM t;',
        "CREATE TABLE t (a text COLLATE fr, b text COLLATE s.\"de_DE\" DEFAULT 'COLLATE x_Y');",
        'CREATE COLLATION "de_DE" FROM "C";\nCREATE TABLE t (a text COLLATE "de_DE");',
        "CREATE TABLE t (a int) WITH OIDS;",
        "INSERT INTO t VALUES ('a' COLLATE \"de_DE\");",
    ],
)
def test_what_only_looks_like_a_locale_is_sent_unchanged(text):
    """So is a statement that does not parse."""
    assert sent_bytes(text) == text.encode()


@pytest.mark.parametrize(
    "text",
    [
        "CREATE TABLE é (a text COLLATE pg_catalog.{});",
        "create index on t (a collate /* é */ {});",
        "CREATE TYPE r AS RANGE (subtype = text, collation = pg_catalog.{});",
        "CREATE COLLATION c FROM {};",
        "CREATE VIEW v AS SELECT " + "a || " * 6000 + "b COLLATE {};",
    ],
    ids=range(5),
)
def test_a_locale_that_the_image_lacks_is_replaced_and_reported(text):
    """Even in a tree too deep to be parsed."""
    assert sent_bytes(text.format('"de_DE.utf8"')) == text.format('"de-DE-x-icu"').encode()
    assert survey(text.format('"de_DE.utf8"')).collations == {"de_DE.utf8"}


@pytest.mark.parametrize("depth", [10, 60, pytest.param(200_000, marks=pytest.mark.ci)])
def test_a_deep_expression_does_not_crash_the_parser(depth):
    """Its policy still gets its role."""
    text = "CREATE POLICY p ON t TO {} USING (" + "a||" * depth + "b);"

    assert sent_bytes(text.format("avant")) == text.format('"dpi"').encode()


@pytest.mark.parametrize("encoding", ["LATIN9", "SQL_ASCII"])
def test_a_role_is_found_after_any_bytes(encoding):
    """The parser counts in UTF-8, and knows no backslash in an ordinary string."""
    head = f"SET client_encoding = '{encoding}';\nSET standard_conforming_strings = off;\n"
    text = head + "CREATE POLICY \"é€\" ON œ TO {} USING (a = 'l\\'é');"

    assert sent_bytes(text.format("avant"), "latin9") == text.format('"dpi"').encode("latin9")


def test_settings_keep_their_values():
    """Those of another database, and those that only a session knows, are named as left out."""
    found = survey("""alter database d set time zone 'Indian/Reunion';
ALTER DATABASE d SET search_path to Soins, "Été"; ALTER DATABASE d SET app.taux = 5.5;
ALTER DATABASE d SET app.seuil = -3; ALTER DATABASE d SET app.zero = 0;
ALTER DATABASE d SET jit = off; ALTER DATABASE d RESET jit;
ALTER DATABASE d SET work_mem FROM CURRENT; ALTER DATABASE autre SET app.key = 'hunter2';""")

    assert found.inventory.settings[""] == {
        "timezone": "Indian/Reunion",
        "search_path": 'soins, "Été"',
        "app.taux": "5.5",
        "app.seuil": "-3",
        "app.zero": "0",
    }
    assert len(found.decided) == 2
    assert "hunter2" not in "".join(found.decided)


@pytest.mark.parametrize(
    "command", ["\\if false", "\\echo a \\\\ \\if false", "\\endif", "\\c autre", "\\connect autre"]
)
def test_a_command_that_chooses_what_runs_is_never_skipped(command):
    """The file is refused before anything is played."""
    with pytest.raises(CitadelleError, match="ligne 2"):
        survey(f"CREATE TABLE t ();\n{command}\nDELETE FROM t;")


def test_an_initialisation_script_may_create_its_role_before_it_connects():
    """Nor does quoted text count as a command of psql."""
    head = "CREATE USER app;\nCREATE DATABASE app;\n\\echo 'use \\q' \"C:\\if\"\n\\c app\n"

    assert (
        sent_bytes(f"{head}CREATE LANGUAGE plpgsql;")
        == b"CREATE USER app;\nRESET ALL;\nRESET ROLE;"
    )


def test_a_script_ends_where_psql_quits():
    """What follows is not played."""
    assert sent_bytes("SELECT 1;\n\\q\nDELETE FROM t;") == b"SELECT 1;"


@pytest.mark.parametrize(
    ("text", "locale"),
    [
        (
            "CREATE TABLE t (a text, m money);\nCOPY t (a, m) FROM stdin;\n$1.00\t1,00 €\n\\.\n",
            "fr_FR",
        ),
        (
            "CREATE TABLE t (a text, m money[]);\nINSERT INTO t VALUES ('1,00 €', '{£1.00}');",
            "en_GB",
        ),
        (
            "CREATE DOMAIN s.d AS money; CREATE TYPE s.c AS (m s.d); CREATE TABLE p (m s.c);"
            'CREATE TABLE t () INHERITS (p);\nCOPY t (m) FROM stdin;\n\\N\n("1,00 $")\n\\.\n',
            "fr_CA",
        ),
        (
            "CREATE TYPE r AS RANGE (subtype = money); CREATE TYPE c AS (n int, m r);"
            "CREATE TABLE t OF c; INSERT INTO t VALUES\n\t(-1, NULL)"
            + ",\n\t(1, '[\"1,00 $\",)')"
            * 99_999,
            "fr_CA",
        ),
        ("CREATE TABLE t (m money DEFAULT '-$1,000.00'::money);", "C"),
    ],
    ids=range(5),
)
def test_the_locale_of_amounts_is_read_from_a_value_of_that_type(text, locale):
    """A text column that looks like an amount does not count."""
    amount = dump_locales.first_amount(items(text))

    assert dump_locales.monetary_locale(amount, ["de_DE"], "UTF8").partition(".")[0] == locale


@pytest.mark.parametrize(
    ("before", "after", "same"),
    [
        (
            "(a)::text = ANY ((ARRAY['x'::character varying])::text[])",
            "(a)::text = ANY (ARRAY[('x'::character varying)::text])",
            True,
        ),
        ("((a > 0) AND (a < 9)) AND b", "(a > 0) AND (a < 9) AND b", True),
        ("n = ANY ((ARRAY[1, 2])::numeric[])", "n = ANY (ARRAY[(1)::numeric, (2)::numeric])", True),
        ("a <@ '[\"2026-01-01 00:00:00+01\",)'", "a <@ '[\"2025-12-31 23:00:00+00\",)'", True),
        ("((a + b) * c) > 0", "(a + (b * c)) > 0", False),
        ("(a OR b) AND c", "a OR (b AND c)", False),
        ("\"a\" > '2026-01-01 00:00:00+01'", "a > '2025-12-31 23:00:00+00'", True),
        ("a > '2026-01-01 00:00:00+01'", "a > '2026-01-01 00:00:00+00'", False),
        ("a = 'X'", "a = 'x'", False),
        ("a::integer = 0", "a::bigint = 0", False),
        ('a COLLATE "C" = b', "a = b", False),
    ],
)
def test_definitions_differ_by_their_meaning(before, after, same):
    """PostgreSQL does not write again exactly what it has read from a dump."""
    heading = "-- Name: t; Type: TABLE; Schema: s; Owner: o\n"
    source, result = (
        survey(f"{heading}CREATE TABLE s.t (CHECK ({one}));").contents for one in (before, after)
    )

    assert dumps.changed_definitions(source, result, lambda one: one) == ["TABLE s.t"] * (not same)


def test_what_the_superuser_runs_is_built_from_names_alone():
    """A type modifier may hold any expression."""
    rewriter = Rewriter(ROLES, set(), {("FUNCTION", "s", "f"): ("EXECUTE",)})
    text = 'GRANT ALL ON FUNCTION s.f(a "x""; --"(evil()), int[]) TO "a""b";'

    assert [*rewriter.steps([Statement(text)])] == []
    assert rewriter.later == [
        'GRANT EXECUTE ON FUNCTION "s"."f"("x""; --", "pg_catalog"."int4"[]) TO "a""b";'
    ]


def test_a_role_option_of_a_dumpall_is_never_sql():
    """The superuser runs that GRANT."""
    text = f'GRANT g TO m WITH "admin true; select 1; --" TRUE, SET FALSE;\n{dumpall.LAST}'

    assert dumpall.Server.of(items(text)).roles["m"].groups == {"g": ["SET FALSE"]}


@pytest.mark.parametrize(("schema", "diverted"), [("catalogue", True), ("public", False)])
def test_the_superuser_fills_only_tables_that_the_application_cannot_replace(schema, diverted):
    """Its code has run by then, and could put a table with a trigger under the same name."""
    reserved = {("SCHEMA", "catalogue"): (), ("TABLE", schema, "t"): ("SELECT",)}
    rewriter = Rewriter(ROLES, set(), reserved, trusted=True)
    steps = [*rewriter.steps(items(f"COPY {schema}.t FROM stdin;\n1\n\\.\n"))]

    assert (bool(rewriter.extension_rows), bool(steps)) == (diverted, not diverted)


def test_what_is_deferred_keeps_its_order_and_its_roles():
    """A clone's source gets nothing in it."""
    roles = Roles("dpi", merged=frozenset({"avant", "postgres"}), cluster={"postgres": "postgres"})
    rewriter = Rewriter(roles, set(), {}, trusted=True, script=True)
    defaults = "ALTER DEFAULT PRIVILEGES FOR ROLE postgres GRANT ALL ON TABLES TO {};"
    text = "CREATE PUBLICATION p FOR ALL TABLES WITH (publish = ''); DROP PUBLICATION p;"

    assert [*rewriter.steps(items(text + defaults.format("avant")))] == []
    assert rewriter.later == [
        """CREATE PUBLICATION "p" FOR ALL TABLES WITH ("publish" = '');""",
        'DROP PUBLICATION "p";',
        defaults.format('"dpi"'),
    ]


def test_heading_of_a_constraint_may_precede_a_statement_that_names_no_table():
    heading = "--\n-- Name: t c; Type: CONSTRAINT; Schema: s; Owner: a\n--\n"

    contents = survey(f"{heading}ALTER FUNCTION s.f() RENAME TO g;").contents

    assert list(contents.inventory.objects) == ["CONSTRAINT s.t c"]
