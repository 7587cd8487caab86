"""Test that the answers of an import's source server are treated as data, and never run."""

from __future__ import annotations

import re

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases.imports import Import
from tests.unit import factory


@pytest.mark.parametrize("answer", ["", "0/0' \\! id", "0/1F\n\\! id", "0/1F;"])
def test_invalid_wal_position_is_refused(answer: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The WAL position goes into a psql script, where a backslash would start a command."""
    monkeypatch.setattr(Import, "_there", lambda *_: answer)

    with pytest.raises(CitadelleError, match="autre chose"):
        Import(factory.cluster(), "pg1", "app")._position()


def test_any_database_has_a_slot_of_its_own() -> None:
    """Slot names allow few characters, and an import in progress must keep its slot's name."""
    names = ("dossiers", "DPI-Prod", "dpi_prod", "dpi-prod", "l'été", "a" * 63, "a" * 62)
    slots = [Import(factory.cluster(), "pg1", name)._slot for name in names]

    assert slots[0] == "citadelle_dossiers"
    assert len({*slots}) == len(names)
    assert all(re.fullmatch("[a-z0-9_]{1,63}", slot) for slot in slots)
