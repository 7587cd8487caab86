"""Test that a DR drill is shown and confirmed before it breaks anything."""

from __future__ import annotations

import builtins
from typing import Any

import pytest
from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import Task

from citadelle.commands import dr
from citadelle.lab.faults import command, drills
from citadelle.lab.faults.fault import Fault
from tests.unit import factory

DRILLS = (dr.drill_remote, dr.drill_node, dr.drill_link, dr.drill_site)


@pytest.mark.parametrize(
    ("drill", "fault"),
    list(zip(DRILLS, drills.FAULTS, strict=True)),
    ids=lambda one: one.name,
)
def test_unconfirmed_drill_breaks_nothing(
    drill: Task[Any],
    fault: Fault,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The operator is shown the drill, then types something other than the cluster's name."""
    monkeypatch.setattr(dr, "current_cluster", factory.cluster)
    monkeypatch.setattr(builtins, "input", lambda _question: "non")
    monkeypatch.setattr(command, "play", lambda *_, **__: pytest.fail("played"))

    with pytest.raises(Exit, match="Rien n'a été provoqué"):
        drill(Context())
    assert fault.title in capsys.readouterr().out
