"""Provide fixtures for a bundle and for the engine of the machine that receives it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit import bundles
from tests.unit.bundles import Bundle


@pytest.fixture
def bundle(tmp_path: Path) -> Bundle:
    """Return a valid signed bundle."""
    return bundles.make(tmp_path / "bundle")


@pytest.fixture
def docker(tmp_path: Path) -> Path:
    """Return a fake `docker` that logs its arguments."""
    return bundles.fake_docker(tmp_path)
