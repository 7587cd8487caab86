"""Test how logs are filtered for pgBadger, and how its page is post-processed."""

from __future__ import annotations

import html
import io
import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from citadelle.base import pages
from citadelle.base.errors import CitadelleError
from citadelle.observe import pgbadger

START = datetime(2026, 1, 2, 3, tzinfo=UTC)
HEAD = pages.Head("requêtes lentes", START, None, 'Dans <b>"x"</b> : 2.')
SLOW = "duration: 612.5 ms  statement: SELECT 1"


def line(message: str = SLOW, **other: str) -> bytes:
    """Return a line as PostgreSQL writes it."""
    entry = {"timestamp": "2026-01-02 03:00:00.000 UTC", "dbname": "app", "message": message}
    return json.dumps(entry | other, separators=(",", ":")).encode() + b"\n"


def spooled(*lines: bytes, database: str = "") -> tuple[list[dict[str, str]], pgbadger.Counts]:
    """Return what pgBadger would read."""
    file, counts = io.BytesIO(), pgbadger.Counts()
    pgbadger.spool(pgbadger.entries(lines, START, database), file, counts)
    return [json.loads(one) for one in file.getvalue().splitlines()], counts


@pytest.mark.parametrize(
    "left_out",
    [
        line(timestamp="2026-01-02 02:59:59.999 UTC"),
        line("AUDIT: OBJECT,1,1,READ,SELECT,,,SELECT $1,4711", file_name="pgaudit.c"),
        line(dbname="App"),
        line()[:50],
    ],
    ids=["too old", "audit trail", "other database", "half a line"],
)
def test_excluded_line_does_not_stop_the_reading(left_out: bytes) -> None:
    """The lines after an excluded one are still read."""
    _, counts = spooled(left_out, line(), line("checkpoint starting: time"), database="app")

    assert counts == pgbadger.Counts(lines=2, slow=1)


@pytest.mark.parametrize("name", ["<b>x</b>", 'l\'été "24"', "a\\b", "R&D"])
def test_name_is_text_in_html_and_in_scripts(name: str) -> None:
    """A browser shows the name itself."""
    (entry,), _ = spooled(line(dbname=name), database=name)

    assert not set(entry["dbname"]) & set("<>'\"\\")
    assert html.unescape(entry["dbname"]) == name


def test_query_is_whole_and_keeps_its_quotes() -> None:
    """Quotes let pgBadger find the literals, but it would cut the query at « "} »."""
    query = """SELECT '{"a":"<b>"}' WHERE 1 < 2"""
    (entry,), _ = spooled(line(query))

    assert entry["message"] == """SELECT '{"a":"&lt;b&gt;"&rbrace;' WHERE 1 &lt; 2"""


def test_label_of_a_chart_is_data() -> None:
    """A quote in the name of a table would break its script."""
    script = "var data_8 = [ ['app.public.l'été', 17],['100%', 2.5] ];"
    page = pgbadger.finish_page(f"<head>\n{script}\n</html>", HEAD)
    data = page.partition("var data_8 = ")[2].partition(";")[0]

    assert json.loads(data) == [["app.public.l'été", 17], ["100%", 2.5]]


def test_clients_of_one_application_count_as_one() -> None:
    """PgBouncer appends each client's port to the application name."""
    (entry,), _ = spooled(line(application_name="guichet - 192.0.2.7:40312"))

    assert entry["application_name"] == "guichet - 192.0.2.7"


def test_page_is_in_the_index(tmp_path: Path) -> None:
    page = pgbadger.finish_page("<html><head></head></html>", HEAD)
    (tmp_path / "pgbadger.html").write_text(page, encoding="utf-8")
    pages.index(tmp_path)

    assert "Dans &lt;b&gt;" in (tmp_path / pages.INDEX).read_text(encoding="utf-8")


@pytest.mark.parametrize("page", ["", "<html><head></head><body>"])
def test_half_a_page_is_no_report(page: str) -> None:
    """A truncated page is an error, whatever pgBadger's exit code was."""
    with pytest.raises(CitadelleError, match="pas écrit de page entière"):
        pgbadger.finish_page(page, HEAD)
