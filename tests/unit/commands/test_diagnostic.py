"""Test the parts of `invoke top` and `invoke pgbadger` that need no cluster."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from invoke.context import Context
from invoke.exceptions import Exit

from citadelle.base import pages
from citadelle.clients import postgres
from citadelle.commands import diagnostic
from citadelle.deploy import containers
from citadelle.observe import notify_queue, pgbadger
from tests.unit import factory

BLOCKED = {
    "pid": 840,
    "database": "DPI-Prod",
    "role": "app",
    "application": "guichet",
    "state": "active",
    "wait": "Lock:tuple",
    "seconds": 41,
    "blockers": [812],
    # The query has a LATIN1 byte, and an escape sequence that clears the screen.
    "query": b"UPDATE t\n  SET a = '\xe9\x1b[2J'".hex(),
}


@pytest.fixture(autouse=True)
def report(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Simulate one blocked session and one line in each log, and return the report's path."""

    def answer(_topology: object, _node: str, sql: str) -> str:
        if notify_queue.QUERY in sql:
            return ""
        return json.dumps(["DPI-Prod", "app"] if "pg_database" in sql else BLOCKED) + "\n"

    monkeypatch.setattr(diagnostic, "current_cluster", factory.cluster)
    monkeypatch.setattr(postgres, "run_sql", answer)
    monkeypatch.setattr(pages, "REPORTS", tmp_path)
    monkeypatch.setattr(pgbadger, "read", lambda *_: [{"message": "checkpoint starting: time"}])
    monkeypatch.setattr(pgbadger, "report", lambda *_: b"page")
    return tmp_path / "pgbadger.html"


def test_top_begins_with_the_warning_on_the_notify_queue(monkeypatch, capsys):
    monkeypatch.setattr(notify_queue, "warnings", lambda *_: ["La file de NOTIFY"])
    diagnostic.top(Context(), node="pg1")

    assert "La file de NOTIFY" in capsys.readouterr().out.splitlines()[0]


def test_without_a_terminal_sessions_are_listed(capsys: pytest.CaptureFixture[str]) -> None:
    """The list names the blocker, and escapes the control characters of a query."""
    diagnostic.top(Context(), node="pg1", base="DPI-Prod")

    assert capsys.readouterr().out == (
        "840 DPI-Prod app guichet : active depuis 41 s, bloquée par 812\n"
        "    UPDATE t SET a = '\N{REPLACEMENT CHARACTER}\\u001b[2J'\n"
    )


@pytest.mark.parametrize(
    ("node", "base", "said"),
    [("etcd1", "", "Connus : pg1, pg2, pg3"), ("pg1", "dpi-prod", "Connues : DPI-Prod, app")],
)
def test_unknown_name_is_refused(node: str, base: str, said: str) -> None:
    """A mistyped node or database would otherwise look idle."""
    with pytest.raises(Exit, match=said):
        diagnostic.top(Context(), node=node, base=base)


@pytest.mark.parametrize(("value", "warned"), [("", True), ("-1", True), ("0", False)])
def test_missing_threshold_is_told(
    monkeypatch: pytest.MonkeyPatch, value: str, warned: bool
) -> None:
    """A report without slow queries would suggest that there are none."""
    cluster = factory.cluster(PG_SETTINGS=value and f"log_min_duration_statement={value}")
    warnings: list[str] = []
    monkeypatch.setattr(diagnostic, "current_cluster", lambda: cluster)
    monkeypatch.setattr(diagnostic, "warn", lambda *texts: warnings.extend(texts))
    diagnostic.pgbadger_(Context())

    assert ("PG_SETTINGS" in "".join(warnings)) == warned


def test_silent_machine_gives_an_incomplete_report(
    monkeypatch: pytest.MonkeyPatch, report: Path
) -> None:
    """The report is private, even when it replaces one that others could read."""
    report.touch(0o644)
    monkeypatch.setattr(containers, "unreachable", lambda *_: ["pg3"])
    with pytest.raises(Exit, match="incomplet : pg3") as ended:
        diagnostic.pgbadger_(Context())

    assert (ended.value.code, report.stat().st_mode & 0o777) == (1, 0o600)


def test_empty_period_keeps_the_last_report(monkeypatch: pytest.MonkeyPatch, report: Path) -> None:
    """The command says why there is no new report."""
    report.write_text("hier")
    monkeypatch.setattr(pgbadger, "read", lambda *_: [])
    with pytest.raises(Exit, match="Rien au journal"):
        diagnostic.pgbadger_(Context(), base="ap")

    assert report.read_text() == "hier"
