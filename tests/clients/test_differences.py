"""Test that each known difference from plain PostgreSQL is documented."""

from __future__ import annotations

import re

import pytest

from citadelle.base.workspace import ROOT
from tests.clients import _differences
from tests.clients._differences import Difference

pytestmark = pytest.mark.essential


@pytest.mark.parametrize("one", _differences.known(), ids=lambda one: f"{one.entrance}-{one.work}")
def test_difference_is_documented(one: Difference) -> None:
    pages = (ROOT / "docs" / "connexion.md", ROOT / "docs" / "compatibilite.md")
    text = " ".join(page.read_text(encoding="utf-8") for page in pages)

    assert one.told in re.sub(r"\s+", " ", text)
