"""What a former server answers is data: it runs nothing here."""

from __future__ import annotations

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases.imports import Import
from tests.unit import factory


@pytest.mark.parametrize("answer", ["", "0/0' \\! id", "0/1F\n\\! id", "0/1F;"])
def test_position_is_one(answer: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """It goes back into a script of psql's, whose commands begin with a backslash."""
    monkeypatch.setattr(Import, "_there", lambda *_: answer)

    with pytest.raises(CitadelleError, match="autre chose"):
        Import(factory.cluster(), "pg1", "app")._position()
