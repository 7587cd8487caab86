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
    text = (ROOT / "docs" / "connexion.md").read_text(encoding="utf-8")

    assert one.told in re.sub(r"\s+", " ", text)
