"""Test that steps show their result."""

from __future__ import annotations

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps


def test_finished_step_is_recorded() -> None:
    """The final report lists each step with its duration."""
    steps = Steps()
    with steps.step("Livraison"):
        pass

    assert [title for title, _ in steps.durations] == ["Livraison"]


def test_failed_step_is_shown(capsys: pytest.CaptureFixture[str]) -> None:
    """The output names the failed step, and its duration is not recorded."""
    steps = Steps()
    with pytest.raises(CitadelleError), steps.step("Livraison"):
        raise CitadelleError("refus")

    assert "✘ Livraison" in capsys.readouterr().out
    assert steps.durations == []
