"""Test that schedules and durations written in words are parsed, or refused with an example."""

from __future__ import annotations

import pytest

from citadelle.model.parsing import schedule


def test_schedule_is_read_in_words() -> None:
    """The result is in the form that docker/backup/keeper.py reads."""
    found = schedule.parse_schedule(
        "complète le dimanche à 2 h, incrémentale chaque jour à 14 h 30"
    )

    assert [str(one) for one in found] == ["full 6 02:00", "incr * 14:30"]


@pytest.mark.parametrize(
    "text",
    ["", "incrémentale chaque jour à 2 h", "complète dimanche", "complète chaque jour à 25 h"],
)
def test_other_schedule_is_refused(text: str) -> None:
    """A misread schedule would skip a backup that the operator counts on."""
    with pytest.raises(ValueError, match=r"attendu|aucune|n'existe pas"):
        schedule.parse_schedule(text)


@pytest.mark.parametrize(
    ("text", "days"), [("30 jours", 30), ("4 semaines", 28), ("1 mois", 31), ("2 ans", 732)]
)
def test_span_is_never_too_short(text: str, days: int) -> None:
    """A month counts as 31 days, and a year as 366."""
    assert schedule.parse_days(text) == days


@pytest.mark.parametrize("text", ["30", "0 jour", "quatre semaines", "-1 jour"])
def test_other_span_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="attendu"):
        schedule.parse_days(text)


def test_decomposed_accent_is_the_same_letter():
    """Some editors save an accent as a combining character."""
    assert schedule.parse_job("le samedi a\u0300 5 h") == schedule.parse_job("le samedi à 5 h")
