"""A command that is refused must not leave the report of an earlier run behind."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import Task

from citadelle.apply import startup
from citadelle.audit import runner
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.commands import proofs
from citadelle.lab.wire import prove
from tests.unit import factory

FILES = ("audit.html", "audit.json", "wire.html", "wire.json", "chaos.json")


@pytest.fixture
def reports(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Create the reports of an earlier run, and make the engine refuse everything."""
    for name in FILES:
        (tmp_path / name).write_text("ancien", encoding="utf-8")
    monkeypatch.setattr("citadelle.base.pages.REPORTS", tmp_path)
    monkeypatch.setattr(proofs, "current_cluster", lambda: factory.cluster(Home(tmp_path)))
    for module, name in ((engine, "require"), (startup, "create"), (runner, "run")):
        monkeypatch.setattr(module, name, refuse)
    return tmp_path


def refuse(*_: object) -> None:
    """Fail as a machine without an engine does."""
    raise CitadelleError("moteur absent")


def remaining_reports(reports: Path) -> set[str]:
    """Return the reports that are still there."""
    return {path.name for path in reports.iterdir()}


@pytest.mark.parametrize(
    ("command", "prefix"),
    [(proofs.audit, "audit."), (proofs.prove_wire, "wire.")],
    ids=["audit", "wire"],
)
def test_refused_command_leaves_no_report(reports: Path, command: Task[Any], prefix: str) -> None:
    """The command deletes its own report first, and leaves the others."""
    with pytest.raises(Exit) as ended:
        command(Context())

    assert ended.value.code == 2
    assert remaining_reports(reports) == {name for name in FILES if not name.startswith(prefix)}


def test_refused_capture_leaves_no_report(reports: Path) -> None:
    """`nox -s security` runs the capture without going through the command."""
    with pytest.raises(CitadelleError, match="moteur absent"):
        prove.run(factory.cluster(Home(reports)), reports)

    assert remaining_reports(reports) == {name for name in FILES if not name.startswith("wire.")}
