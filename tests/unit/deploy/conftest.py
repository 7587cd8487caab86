"""The programs beside the repository of the backups, as their containers run them."""

from __future__ import annotations

import importlib
from types import ModuleType

import pytest

from citadelle.base.workspace import ROOT


def _program(name: str) -> ModuleType:
    """Return one of docker/backup/, which import each other by their bare names."""
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(ROOT / "docker/backup")
        return importlib.import_module(name)


@pytest.fixture(scope="session")
def keeper() -> ModuleType:
    """What takes the backups."""
    return _program("keeper")


@pytest.fixture(scope="session")
def drill() -> ModuleType:
    """What restores them to see."""
    return _program("drill")
