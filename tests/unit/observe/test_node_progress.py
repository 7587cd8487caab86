"""Test that a node is waited for while it copies data, but not once its copy fails."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.base import waiting
from citadelle.base.errors import CitadelleError
from citadelle.observe import node_progress
from tests.unit.factory import CLUSTER


@pytest.fixture(autouse=True)
def fast_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    """Poll without sleeping, and give errors no grace period."""
    monkeypatch.setattr(waiting, "POLL_SECONDS", 0)
    monkeypatch.setattr(waiting, "ERROR_GRACE_SECONDS", 0)


def _wait(monkeypatch: pytest.MonkeyPatch, *copies: str) -> None:
    """Wait for a node that is copying at each poll marked « x », and is ready at the end."""
    seen: Iterator[str] = iter(copies)
    left = [*copies, ""]

    def condition() -> str | None:
        left.pop(0)
        return "pg4 pas prêt" if left else None

    monkeypatch.setattr(
        node_progress, "_copying_nodes", lambda _: {"pg4"} if next(seen) == "x" else set()
    )
    node_progress.wait(CLUSTER, condition, "Réplicas", 0, "Voir le journal.")


def test_copy_extends_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    """After the copy, the node also gets time to replay what was written meanwhile."""
    _wait(monkeypatch, *"xxxx---")


def test_copy_that_begins_again_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Patroni retries for ever, for example on a full disk or a refused password."""
    with pytest.raises(CitadelleError, match=r"pg4 recommence sa copie\. Voir le journal"):
        _wait(monkeypatch, *"xx-x-x-x-x")


def test_node_that_is_not_copying_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """The usual deadline applies to a node that is not copying."""
    with pytest.raises(CitadelleError, match="toujours pas après 0 s"):
        _wait(monkeypatch, *"-----")
