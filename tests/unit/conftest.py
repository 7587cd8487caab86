"""Provide a shared home with certificates, and the option that rewrites golden files."""

from __future__ import annotations

import gc
import signal
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from citadelle import pki
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from tests.unit import factory
from tests.unit.env_files import write_env
from tests.unit.traps import Trap


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add ``--write-golden``, which pytest knows when tests/unit is on its command line."""
    parser.addoption(
        "--write-golden",
        action="store_true",
        help="réécrit tests/unit/golden/ (à relire dans le diff)",
    )


def pytest_collection_finish() -> None:
    """Spare the garbage collector the objects of thousands of collected tests."""
    gc.freeze()


@pytest.fixture(autouse=True)
def _no_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a call that a test forgot to mock from reaching the real engine."""
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent")


@pytest.fixture(scope="session")
def write_golden(pytestconfig: pytest.Config) -> bool:
    """Tell whether golden files are to be written instead of compared."""
    return bool(pytestconfig.getoption("--write-golden", default=False))


@pytest.fixture(scope="session")
def certified_cluster(tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """Return a shared cluster with its ``.env`` and valid certificates. Do not modify it."""
    cluster = factory.cluster(Home(tmp_path_factory.mktemp("ready")))
    write_env(cluster.home.path)
    pki.ensure(cluster, datetime.now(UTC))
    return cluster


@pytest.fixture
def trap(tmp_path: Path) -> Trap:
    """Return a ``Trap`` whose files are not written yet."""
    (tmp_path / "piege").mkdir()
    return Trap(tmp_path / "piege")


@pytest.fixture
def default_signals() -> Iterator[None]:
    """Restore the default signal handlers, since `nohup` and background jobs ignore some."""
    handlers: dict[signal.Signals, Any] = {
        signal.SIGINT: signal.default_int_handler,
        signal.SIGTERM: signal.SIG_DFL,
        signal.SIGHUP: signal.SIG_DFL,
    }
    kept = {number: signal.signal(number, handler) for number, handler in handlers.items()}
    yield
    for number, handler in kept.items():
        signal.signal(number, handler)
