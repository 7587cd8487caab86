"""Test that SQL text is split where PostgreSQL ends its statements, however it arrives."""

import random
import time
import tracemalloc

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump import dump_text
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import Rows
from citadelle.databases.dump.statement import Statement

STATEMENTS = [
    "SELECT 'a;''\n;\\';",
    "SELECT E'a\\';\n''\\\\', e'\\\n;';",
    'SELECT 1 AS "a;""\n--", 2 AS a$b$;',
    "SELECT $a$ $$; $b$\n'; $a$, $$;$$, $1;",
    "SELECT /* ; /* ;\n */ ' ; */ 1 -- ; '\n;",
    "INSERT INTO t VALUES (-1, 'é;\n', \"a;\");",
    "INSERT INTO t VALUES (1/2, 'a\\') --;\n;",
    "CREATE RULE r AS ON INSERT TO t DO (NOTIFY a; -- one (of two)\nNOTIFY b);",
    "CREATE FUNCTION f() RETURNS int -- :(\nRETURN 1;",
    "CREATE FUNCTION f() RETURNS int /* /* */ ( */ AS 'BEGIN ATOMIC (';",
    "create procedure p() begin\natomic select case when a then 1 else bias end;select t.end;end;",
    "CREATE OR REPLACE\nFUNCTION f() BEGIN ATOMIC SELECT 1 AS end; SELECT 'a' AS \"b\"; END;",
]
# Each case is a text, with the statements and the rows that it holds.
CASES = [
    *((text, [text]) for text in STATEMENTS),
    ("/* a /* ; */\n */ -- b\rEND;", ["END;"]),
    ("\\restrict a'b\r\n\\connect x;y\n", ["\\restrict a'b", "\\connect x;y"]),
    ("COPY t FROM stdin;\n\\.\n", ["COPY t FROM stdin;", b""]),
    (
        "COPY t FROM stdin;\n\\\\.\n--'\n\n\\.x\n\\.\n",
        ["COPY t FROM stdin;", b"\\\\.\n--'\n\n\\.x\n"],
    ),
    ("copy t from STDIN;\r\na\r\n\\.\r\n", ["copy t from STDIN;", b"a\r\n"]),
    ("COPY t FROM stdin; END;\na\n\\.\n", ["COPY t FROM stdin;", b"a\n", "END;"]),
    ("\\copy t from stdin csv\nl'a\n\\.\n", ["copy t from stdin csv;", b"l'a\n"]),
]
OLD_STRINGS = ["SET standard_conforming_strings = off;", "SELECT 'a\\';';"]
OLD_STRINGS += ["SET standard_conforming_strings = on;"]
CASES += [(" ".join(OLD_STRINGS), OLD_STRINGS)]


def split(chunks, **options):
    """Return the text of each statement, and the rows of each COPY."""
    found, rows = [], b""
    for item in dump_text.read(chunks, **options):
        if isinstance(item, Statement):
            found.append(item.text)
        elif isinstance(item, Rows):
            rows += item.data
            if item.last:
                found, rows = [*found, rows], b""
    return found


@pytest.mark.parametrize(("text", "parts"), CASES, ids=range(len(CASES)))
def test_a_statement_ends_where_postgresql_ends_it(text, parts):
    assert split([f"{text}\nSELECT 2;".encode()]) == [*parts, "SELECT 2;"]


def test_the_size_of_the_chunks_changes_nothing(monkeypatch):
    """The statements, the rows and the line numbers all stay the same."""
    chance = random.Random(75)  # noqa: S311  # reproducible
    for _ in range(200):
        cases = chance.choices(CASES, k=6)
        data = "".join(text + chance.choice(["", " ", "\n", "\r\n\n"]) for text, _ in cases)
        data = f"{data}\nSELECT 2;".encode()
        cuts = sorted(chance.choices(range(len(data)), k=chance.randrange(80)))
        chunks = [data[a:b] for a, b in zip([0, *cuts], [*cuts, None], strict=True)]
        monkeypatch.setattr(dump_text, "BLOCK", chance.choice([1, 20, 1000]))

        assert split(chunks) == [*(part for _, parts in cases for part in parts), "SELECT 2;"]
        assert [*dump_text.read(chunks)][-1].line == data.count(b"\n") + 1


@pytest.mark.parametrize("text", STATEMENTS, ids=range(len(STATEMENTS)))
def test_a_statement_that_is_cut_is_refused(text):
    for end in range(1, len(text)):
        with pytest.raises(CitadelleError, match="tronqué"):
            split([text[:end].encode()])


@pytest.mark.parametrize("encoding", ["LATIN1", "WIN1252", "SQL_ASCII", "EUC_JP", "UTF8"])
def test_bytes_are_sent_as_they_were_read(encoding):
    """PostgreSQL decides whether they are valid."""
    sql = b"SELECT '" + bytes(range(128, 256)) + b"';"
    *_, last = dump_text.read([f"SET client_encoding = '{encoding}';\n".encode(), sql])

    assert last.data == sql


def test_rows_pass_in_flat_memory():
    block = (b"x" * 1023 + b"\n") * 1024
    tracemalloc.start()
    items = dump_text.read([b"COPY t FROM stdin;\n", *[block] * 64, b"\\.\n"])
    rows = sum(item.lines for item in items if isinstance(item, Rows))
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()

    assert rows == 64 * 1024
    assert peak < 8 * len(block)


def test_one_long_line_costs_no_more_than_many():
    """A generated script may have no line break."""

    def seconds(separator):
        data, start = (b"SELECT '" + b"x" * 2000 + b"';" + separator) * 4000, time.process_time()
        assert sum(1 for _ in dump_text.read([data])) == 4000
        return time.process_time() - start

    assert seconds(b" ") < 5 * seconds(b"\n")


@pytest.mark.parametrize(
    ("before", "advice"),
    [("", "--script"), (dump_text.START, "tronqué"), (dump_text.COMPLETE, "tronqué")],
)
def test_only_a_dump_is_said_to_be_truncated(before, advice):
    """A script often has no last semicolon."""
    with pytest.raises(CitadelleError, match=advice):
        Survey.of(dump_text.read([f"{before}\nSELECT 1".encode()]))
