"""Test that a node is waited for while it copies data, but not once its copy fails."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.base import progress
from citadelle.base.errors import CitadelleError
from citadelle.observe import node_progress
from tests.unit.factory import CLUSTER


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody waits in a test, and nothing is only a hiccup."""
    monkeypatch.setattr(progress, "POLL_SECONDS", 0)
    monkeypatch.setattr(progress, "ERROR_GRACE_SECONDS", 0)


def _wait(monkeypatch: pytest.MonkeyPatch, *copies: str) -> None:
    """Wait for a node that copies at these looks (« x »), then streams."""
    seen: Iterator[str] = iter(copies)
    left = [*copies, ""]

    def condition() -> str | None:
        left.pop(0)
        return "pg4 pas prêt" if left else None

    monkeypatch.setattr(
        node_progress, "_copying_nodes", lambda _: {"pg4"} if next(seen) == "x" else set()
    )
    node_progress.wait(CLUSTER, condition, "Réplicas", 0, "Voir le journal.")


def test_copy_may_last(monkeypatch: pytest.MonkeyPatch) -> None:
    """And what was written meanwhile is played after it."""
    _wait(monkeypatch, *"xxxx---")


def test_copy_that_begins_again_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Patroni tries for ever: a full disk, a refused password."""
    with pytest.raises(CitadelleError, match=r"pg4 recommence sa copie\. Voir le journal"):
        _wait(monkeypatch, *"xx-x-x-x-x")


def test_who_copies_nothing_is_late(monkeypatch: pytest.MonkeyPatch) -> None:
    """As for any other wait."""
    with pytest.raises(CitadelleError, match="toujours pas après 0 s"):
        _wait(monkeypatch, *"-----")
