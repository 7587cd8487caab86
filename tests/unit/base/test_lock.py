"""Test that only one command runs at a time, and that a second is told who holds the lock."""

from __future__ import annotations

import os
import threading
from pathlib import Path

import pytest

from citadelle.base import files
from citadelle.base.errors import CitadelleError


def test_refusal_names_the_lock_holder(tmp_path: Path) -> None:
    """The error gives the holder's command, process ID and start time."""
    path = tmp_path / "build" / "commande.lock"
    with (
        files.locked(path, "invoke up"),
        pytest.raises(CitadelleError, match=f"« invoke up », processus {os.getpid()}, depuis "),
        files.locked(path, "invoke roll"),
    ):
        pytest.fail("two at once")
    with files.locked(path, "invoke roll"):
        assert "invoke up" not in path.read_text()


def test_waiting_command_runs_after_the_holder(tmp_path: Path) -> None:
    """With wait=True, the second command starts when the first has ended."""
    path, events = tmp_path / "commande.lock", []

    def second() -> None:
        with files.locked(path, "second", wait=True):
            events.append("second")

    with files.locked(path, "first"):
        waiting = threading.Thread(target=second)
        waiting.start()
        waiting.join(0.2)
        events.append("first")
    waiting.join(10)

    assert events == ["first", "second"]
