"""Durations and appointments as people write them, in French."""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass
from datetime import time
from zoneinfo import ZoneInfo

DAYS = ("lundi", "mardi", "mercredi", "jeudi", "vendredi", "samedi", "dimanche")
# By the word of .env: pgBackRest's own.
BACKUP_TYPES = {"complète": "full", "différentielle": "diff", "incrémentale": "incr"}
CLOCK = r"(?P<hour>\d{1,2}) ?[h:] ?(?P<minute>\d{2})?(:(?P<second>\d{2}))?"
APPOINTMENT = re.compile(
    rf"(?P<kind>{'|'.join(BACKUP_TYPES)}) (chaque jour|le (?P<day>{'|'.join(DAYS)})) à {CLOCK}"
)
SPAN = re.compile(r"(\d{1,4}) (jour|semaine|mois|an)s?")
LENGTHS = {"jour": 1, "semaine": 7, "mois": 31, "an": 366}


@dataclass(frozen=True)
class Appointment:
    """A backup to take every day, or on one day of the week (0: Monday)."""

    kind: str
    day: int | None
    at: time

    def __str__(self) -> str:
        """Return it as docker/backup/keeper.py reads it."""
        return f"{self.kind} {'*' if self.day is None else self.day} {self.at:%H:%M}"


def schedule(text: str) -> tuple[Appointment, ...]:
    """Return the appointments of BACKUP_SCHEDULE; ValueError, in French, for a wrong one."""
    found = tuple(_appointment(" ".join(item.split())) for item in text.split(",") if item.strip())
    if "full" not in {one.kind for one in found}:
        raise ValueError("aucune sauvegarde « complète » : les autres s'appuient sur elle")
    return found


def drill(text: str) -> Appointment | None:
    """Return the appointment of BACKUP_DRILL, a full backup's; None for « jamais »."""
    words = " ".join(text.split())
    if words == "jamais":
        return None
    try:
        return _appointment(f"complète {words}")
    except ValueError:
        raise ValueError(
            f"« {text} » : attendu « le lundi à 5 h », « chaque jour à 5 h » ou « jamais »"
        ) from None


def _appointment(text: str) -> Appointment:
    found = APPOINTMENT.fullmatch(unicodedata.normalize("NFC", text))
    if found is None:
        raise ValueError(f"« {text} » : attendu « complète le dimanche à 2 h », ou « chaque jour »")
    day = DAYS.index(found["day"]) if found["day"] else None
    return Appointment(BACKUP_TYPES[found["kind"]], day, _clock(found))


def _clock(found: re.Match[str]) -> time:
    hour, minute, second = (int(found[name] or 0) for name in ("hour", "minute", "second"))
    try:
        return time(hour, minute, second)
    except ValueError:
        raise ValueError(f"« {found[0]} » : cette heure n'existe pas") from None


def span(text: str) -> int:
    """Return « 4 semaines » in days; a month has 31, so that none is too short."""
    found = SPAN.fullmatch(text)
    if found is None or not int(found[1]):
        raise ValueError(f"« {text} » : attendu « 30 jours », « 4 semaines », « 3 mois », « 1 an »")
    return int(found[1]) * LENGTHS[found[2]]


def zone(text: str) -> str:
    """Return the name of a time zone that this machine knows."""
    try:
        return ZoneInfo(text).key
    except (ValueError, OSError, LookupError):
        raise ValueError(f"« {text} » : fuseau inconnu (exemples : Europe/Paris, UTC)") from None
