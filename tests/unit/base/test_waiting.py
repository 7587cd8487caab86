"""Test that waits have a deadline and report the last state."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from citadelle.base import waiting
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until


@pytest.fixture(autouse=True)
def no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    """Poll without sleeping."""
    monkeypatch.setattr(waiting, "POLL_SECONDS", 0)


def states(*found: str | None) -> Iterator[str | None]:
    """Yield the states of a component, one for each poll."""
    return iter(found)


def test_wait_ends_when_nothing_is_missing() -> None:
    seen = states("arrêté", "démarre", None, "jamais vu")
    wait_until(lambda: next(seen), "Primaire", 60)

    assert next(seen) == "jamais vu"


def test_deadline_tells_what_and_the_last_state() -> None:
    expected = "Primaire : toujours pas après 0 s (dernier état : démarre).\nVoir les journaux."

    with pytest.raises(CitadelleError, match=f"^{re.escape(expected)}$"):
        wait_until(lambda: "démarre", "Primaire", 0, "Voir les journaux.")


def test_advice_is_optional() -> None:
    """Without advice, the message does not end with an empty line."""
    with pytest.raises(CitadelleError, match=r"démarre\)\.\Z"):
        wait_until(lambda: "démarre", "Primaire", 0)


def test_condition_is_looked_at_once_at_least() -> None:
    """A deadline of zero still accepts what is ready."""
    wait_until(lambda: None, "Primaire", 0)


@pytest.mark.parametrize("hiccup", [60.0, 0.0])
def test_error_is_retried_only_during_the_grace_period(
    monkeypatch: pytest.MonkeyPatch, hiccup: float
) -> None:
    """An error is retried during a grace period, then raised instead of a time-out."""
    monkeypatch.setattr(waiting, "ERROR_GRACE_SECONDS", hiccup)
    seen = states("démarre", None)
    asked: list[str] = []

    def condition() -> str | None:
        asked.append("")
        if len(asked) == 2:
            raise CitadelleError("ne répond pas")
        return next(seen)

    if hiccup:
        wait_until(condition, "Primaire", 60)
        assert len(asked) == 3
    else:
        with pytest.raises(CitadelleError, match=r"^ne répond pas$"):
            wait_until(condition, "Primaire", 60)
