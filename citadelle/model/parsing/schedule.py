"""Parse backup schedules, retention periods and time zones, written in French."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import time
from zoneinfo import ZoneInfo, available_timezones

from citadelle.model.parsing.spelling import SYNONYMS, folded

DAYS = ("lundi", "mardi", "mercredi", "jeudi", "vendredi", "samedi", "dimanche")
# This maps the French words of .env to pgBackRest's backup types.
BACKUP_TYPES = {"complète": "full", "différentielle": "diff", "incrémentale": "incr"}
# The words below are in the form that `folded` returns.
TYPES = {folded(word): kind for word, kind in BACKUP_TYPES.items()} | {"incrementielle": "incr"}
TYPES |= {kind: kind for kind in BACKUP_TYPES.values()}
TYPES |= {"differential": "diff", "incremental": "incr"}
CLOCK = r"(?P<hour>\d{1,2}) ?([h:]|heures?) ?(?P<minute>\d{2})?(:(?P<second>\d{2}))?"
WEEKLY = rf"(le |chaque |tous les )?(?P<day>{'|'.join(DAYS)})s?"
JOB = re.compile(rf"(?P<kind>{'|'.join(TYPES)}) (chaque jour|tous les jours|{WEEKLY}) (a )?{CLOCK}")
LENGTHS = {
    **dict.fromkeys(("jour", "j", "day", "d"), 1),
    **dict.fromkeys(("semaine", "sem", "week", "w"), 7),
    **dict.fromkeys(("mois", "month"), 31),
    **dict.fromkeys(("an", "annee", "year"), 366),
}
SPAN = re.compile(rf"(\d{{1,4}}) ?({'|'.join(LENGTHS)})s?")


@dataclass(frozen=True)
class ScheduledJob:
    """A backup job that runs every day, or on one day of the week (0 is Monday)."""

    kind: str
    day: int | None
    at: time

    def __str__(self) -> str:
        """Format the job as docker/backup/keeper.py reads it."""
        return f"{self.kind} {'*' if self.day is None else self.day} {self.at:%H:%M}"


def parse_schedule(text: str) -> tuple[ScheduledJob, ...]:
    """Parse the jobs of BACKUP_SCHEDULE; raise ValueError, in French, for an invalid one."""
    found = tuple(_job(item.strip()) for item in re.split("[,;]", text) if item.strip())
    if "full" not in {one.kind for one in found}:
        raise ValueError("aucune sauvegarde « complète » : les autres s'appuient sur elle")
    return found


def parse_job(text: str) -> ScheduledJob | None:
    """Parse BACKUP_DRILL or BACKUP_VERIFY as a job of kind ``full``; « jamais » gives None."""
    words = folded(text)
    if SYNONYMS.get(words, words) in ("jamais", "non"):
        return None
    try:
        return _job(f"complète {words}")
    except ValueError:
        raise ValueError(
            f"« {text} » : attendu « le lundi à 5 h », « chaque jour à 5 h » ou « jamais »"
        ) from None


def _job(text: str) -> ScheduledJob:
    found = JOB.fullmatch(folded(text))
    if found is None:
        raise ValueError(f"« {text} » : attendu « complète le dimanche à 2 h », ou « chaque jour »")
    day = DAYS.index(found["day"]) if found["day"] else None
    return ScheduledJob(TYPES[found["kind"]], day, _clock(found))


def _clock(found: re.Match[str]) -> time:
    hour, minute, second = (int(found[name] or 0) for name in ("hour", "minute", "second"))
    try:
        return time(hour, minute, second)
    except ValueError:
        raise ValueError(
            f"« {found.string[found.start('hour') :]} » : cette heure n'existe pas"
        ) from None


def parse_days(text: str) -> int:
    """Convert « 4 semaines » to days; a month counts 31, so that no period falls short."""
    found = SPAN.fullmatch(folded(text))
    if found is None or not int(found[1]):
        raise ValueError(f"« {text} » : attendu « 30 jours », « 4 semaines », « 3 mois », « 1 an »")
    return int(found[1]) * LENGTHS[found[2]]


def parse_time_zone(text: str) -> str:
    """Return the name of a time zone that this machine knows."""
    try:
        return ZoneInfo(text).key
    except (ValueError, OSError, LookupError):
        if known := [name for name in available_timezones() if name.lower() == folded(text)]:
            return known[0]
        raise ValueError(f"« {text} » : fuseau inconnu (exemples : Europe/Paris, UTC)") from None
