"""Test that timestamps from people, logs and psql are parsed, or refused with the reason."""

import random
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from citadelle.model.parsing import timestamps

PARIS = ZoneInfo("Europe/Paris")
NOW = datetime(2026, 12, 17, 15, 30, tzinfo=PARIS)
MEANT = {
    "2026-12-17 10:41": "12-17 09:41",
    "2026-12-17T10:41:30": "12-17 09:41:30",
    "16/12/2026 à 10 h 41": "12-16 09:41",
    "le 16/12/2026 à 21 h 41 min 14 s": "12-16 20:41:14",
    "hier 18\u00a0h": "12-16 17:00",
    "hier a\u0300 18 heures": "12-16 17:00",
    "Avant-hier 8h05": "12-15 07:05",
    "aujourd’hui 9 h": "12-17 08:00",
    "3 décembre 2026 10:41": "12-03 09:41",
    "le 1er Août 2026 à 10h41": "08-01 08:41",
    "jeu. 03 déc. 2026 10:41:13 CET": "12-03 09:41:13",
    "3 decembre vers 10 h": "12-03 09:00",
    "03.12.2026 10:41": "12-03 09:41",
    "2026/12/03 10:41": "12-03 09:41",
    "10h41 le 3 décembre": "12-03 09:41",
    "18 h hier": "12-16 17:00",
    "hier midi": "12-16 11:00",
    "avant hier à midi et demi": "12-15 11:30",
    "hier soir à 20 h": "12-16 19:00",
    "hier après-midi 15h": "12-16 14:00",
    "ce matin à 9h": "12-17 08:00",
    "mardi dernier 14h": "12-15 13:00",
    "il y a une demi-heure": "12-17 14:00",
    "il y a une heure et demie": "12-17 13:00",
    "10:41": "12-17 09:41",
    # A time of day that is later than now means yesterday.
    "18 h": "12-16 17:00",
    "15:00 UTC": "12-16 15:00",
    "2026-12-14 10:41:13.123 UTC": "12-14 10:41:13.123",
    "2026-12-14 10:41:13,123 CET": "12-14 09:41:13.123",
    "2026-12-14 10:41:13.123456+01": "12-14 09:41:13.123456",
    "2026-12-14 10:41:13 -0330": "12-14 14:11:13",
    "2026-12-14T10:41:13Z": "12-14 10:41:13",
    "2026-12-14T10:41:13.123456789Z": "12-14 10:41:13.123456",
    "14/12/2026 10:41:13 (Indian/Reunion)": "12-14 06:41:13",
    "2026-10-25 02:30+02": "10-25 00:30",
    "2026-10-25 02:30+01:00": "10-25 01:30",
    "il y a 10 minutes": "12-17 14:20",
    "Il y a une heure et 30 s": "12-17 13:29:30",
    "il y a 1h30": "12-17 13:00",
    # This is elapsed time, across a daylight-saving change.
    "il y a 8 semaines": "10-22 14:30",
}


@pytest.mark.parametrize("text", MEANT)
def test_valid_timestamp_is_parsed(text):
    """A timestamp without a time zone is read in that of .env."""
    assert timestamps.parse(text, NOW) == datetime.fromisoformat(f"2026-{MEANT[text]}Z")


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        *((text, "attendu") for text in ("", "demain", "10", "il y a 3 mois", "il y a 10")),
        *((text, "n'existe pas") for text in ("2026-02-30 10:00", "25:00", "2026-03-29 02:30")),
        *((text, "fuseau inconnu") for text in ("10:41 PM", "10:41 IST", "10:41+25")),
        ("hier minuit", "entre deux jours"),
        ("hier soir à 8 h", "de 0 à 23"),
        ("jeudi 10 h", "il y a une semaine"),
        ("lundi 3 décembre 2026 10:41", "est un jeudi"),
        ("3 jui 2026 10:41", "n'est pas un mois"),
        ("31 novembre 2026 10:41", "n'existe pas"),
        ("3 décembre 2026", "attendu"),
        ("3 décembre 26 10:41", "attendu"),
        ("2026-10-25 02:30", r"deux fois.*02:30:00\+02:00.*02:30:00\+01:00"),
    ],
)
def test_invalid_or_ambiguous_timestamp_is_refused(text, reason):
    """An invalid or ambiguous timestamp must not be read as some other time."""
    with pytest.raises(ValueError, match=reason):
        timestamps.parse(text, NOW)


def test_moment_that_a_failed_restore_names_is_read_exactly():
    """It is the time of a commit, so every microsecond matters."""
    dice = random.Random(28)  # noqa: S311
    for _ in range(300):
        moment = datetime.fromtimestamp(dice.uniform(1.7e9, 2e9), UTC)
        shown = datetime.fromtimestamp(moment.timestamp(), PARIS).isoformat(" ")
        assert timestamps.parse(shown, NOW) == moment


def test_date_without_a_year_is_the_latest_one():
    now = datetime(2027, 1, 4, 9, tzinfo=PARIS)

    assert timestamps.parse("30 décembre 10 h", now) == datetime(2026, 12, 30, 9, tzinfo=UTC)
