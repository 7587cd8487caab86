"""Parse a point in time written in French, in ISO 8601, or as a log or psql prints it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, available_timezones

from citadelle.model.parsing import spelling

NEAR = {"aujourd'hui": 0, "ce matin": 0, "cet apres-midi": 0, "ce soir": 0}
NEAR |= {"hier": 1, "avant-hier": 2}
WEEKDAYS = ("lundi", "mardi", "mercredi", "jeudi", "vendredi", "samedi", "dimanche")
MONTHS = (
    "janvier",
    "fevrier",
    "mars",
    "avril",
    "mai",
    "juin",
    "juillet",
    "aout",
    "septembre",
    "octobre",
    "novembre",
    "decembre",
)
# These patterns match folded text, which has no capitals and no accents.
YEAR_FIRST = r"\d{4}[-/.]\d{1,2}[-/.]\d{1,2}"
DAY_FIRST = r"\d{1,2}[-/.]\d{1,2}[-/.]\d{4}"
SPELT = r"(?P<day>\d{1,2})(er)? (?P<month>[a-z]{3,9})\.?( (?P<year>\d{4}))?"
WEEKDAY = "|".join(rf"{name}|{name[:3]}\.?" for name in WEEKDAYS)
MOMENT = re.compile(
    rf"(le )?((?P<weekday>{WEEKDAY})( dernier)?,? )?"
    rf"((?P<date>{YEAR_FIRST}|{DAY_FIRST}|{SPELT})|(?P<near>{'|'.join(NEAR)}))?"
    r"( ?(?P<period>matin|apres-midi|soir))?,?[ t]?((a|vers|-) )?"
    r"(?<!\d)(?P<hour>\d{1,2}) ?(heures?|[h:]) ?((?P<minute>\d{2})( ?min)?"
    r"((:|(?<=min) ?)(?P<second>\d{2})([.,](?P<fraction>\d{1,9}))?( ?s)?)?)?"
    r" ?\(?(?P<zone>[a-z+-][\w/:+-]*)?\)?"
)
TIME_FIRST = re.compile(
    r"(?P<time>(a )?\d{1,2} ?[h:] ?(\d{2}(:\d{2})?)?),? "
    rf"(?P<day>le .+|{'|'.join(NEAR)}|{YEAR_FIRST}|{DAY_FIRST})"
)
PHRASES = {
    "(apres|avant) (midi|hier)": r"\1-\2",
    "^ce midi": "aujourd'hui midi",
    r"(?<!apres-)\bmidi\b": "12 h",
    "une demi[ -]heure": "30 min",
    "un quart d'heure": "15 min",
    "(h|heures?) et demie?$": "h 30",
    "(h|heures?) et quart$": "h 15",
}
NOON = 12
OFFSET = re.compile(r"(?:utc|gmt)?([+-])(\d{1,2}):?([0-5]\d)?")
# Other abbreviations mean different things in different countries.
ZONES = {"z": 0, "utc": 0, "gmt": 0, "cet": 1, "cest": 2}
LARGEST_OFFSET = timedelta(hours=14)
UNITS = {
    **dict.fromkeys(("s", "sec", "seconde"), 1),
    **dict.fromkeys(("min", "mn", "minute"), 60),
    **dict.fromkeys(("h", "heure"), 3600),
    **dict.fromkeys(("j", "jour"), 86400),
    "semaine": 7 * 86400,
}
AMOUNT = re.compile(rf"(\d{{1,4}}|une?) ?({'|'.join(UNITS)})s?(?![a-z]) ?(?:et )?")
EXPECTED = "attendu « 2026-12-17 10:41 », « hier 18 h », « 10:41:30 » ou « il y a 10 minutes »"


def parse(text: str, now: datetime) -> datetime:
    """Parse a point in time to UTC; a time without a date means its latest occurrence.

    Raises:
        ValueError: in French, also for a local time that a change of clocks skips or repeats.
    """
    words = _usual_words(text)
    try:
        if words.startswith("il y a "):
            return now.astimezone(UTC) - _elapsed(words.removeprefix("il y a "))
        if found := MOMENT.fullmatch(words):
            return _absolute(found, now)
        if "minuit" in words:
            raise ValueError("minuit est entre deux jours : écrivez celui qui commence, et « 0 h »")
    except (ValueError, OverflowError) as error:
        raise ValueError(f"« {text} » : {error}") from None
    raise ValueError(f"« {text} » : {EXPECTED}")


def _usual_words(text: str) -> str:
    """Fold a text, replace the words that stand for a number, and put the day before the time."""
    words = re.sub("[’‘ʼ`´]", "'", spelling.folded(spelling.plain(spelling.unquoted(text))))
    for pattern, usual in PHRASES.items():
        words = re.sub(pattern, usual, words)
    if found := TIME_FIRST.fullmatch(words):
        return f"{found['day']} {found['time']}"
    return words


def _elapsed(words: str) -> timedelta:
    words = re.sub(r"((h|heures?) ?\d{2})$", r"\1 min", words)
    if AMOUNT.sub("", words):
        raise ValueError(EXPECTED)
    amounts = AMOUNT.findall(words)
    return timedelta(seconds=sum((int(n) if n.isdigit() else 1) * UNITS[u] for n, u in amounts))


def _absolute(found: re.Match[str], now: datetime) -> datetime:
    local = now.astimezone(_zone(found["zone"])) if found["zone"] else now
    at = datetime.combine(_day(found, local.date()), _clock(found), local.tzinfo)
    has_day = found["date"] or found["weekday"] or found["near"]
    if at.timestamp() > now.timestamp() and not has_day:
        at -= timedelta(days=1)
    other = at.replace(fold=1)
    if other.timestamp() > at.timestamp():
        raise ValueError(
            "cette heure a lieu deux fois (passage à l'heure d'hiver) ; précisez le décalage : "
            f"« {at} » pour la première, « {other} » pour la seconde"
        )
    if other.timestamp() < at.timestamp():
        raise ValueError("cette heure n'existe pas (passage à l'heure d'été)")
    return at.astimezone(UTC)


def _zone(word: str) -> tzinfo:
    if word in ZONES:
        return timezone(timedelta(hours=ZONES[word]))
    if found := OFFSET.fullmatch(word):
        offset = timedelta(hours=int(found[2]), minutes=int(found[3] or 0))
        if offset <= LARGEST_OFFSET:
            return timezone(offset if found[1] == "+" else -offset)
    for name in available_timezones() if "/" in word else ():
        if name.lower() == word:
            return ZoneInfo(name)
    raise ValueError("fuseau inconnu ; attendu UTC, +01:00 ou Europe/Paris")


def _clock(found: re.Match[str]) -> time:
    hour, minute, second = (int(found[name] or 0) for name in ("hour", "minute", "second"))
    period = found["period"] or found["near"] or ""
    # « Hier soir à 1 h » is today, and « hier soir à 8 h » is not in the morning.
    if (period.endswith("soir") and hour <= NOON) or (period.endswith("midi") and hour < NOON):
        raise ValueError("écrivez l'heure de 0 à 23, comme « hier 20 h »")
    try:
        return time(hour, minute, second, int((found["fraction"] or "")[:6].ljust(6, "0")))
    except ValueError:
        raise ValueError("cette heure n'existe pas") from None


def _day(found: re.Match[str], today: date) -> date:
    weekday = _index(found["weekday"].removesuffix("."), WEEKDAYS) if found["weekday"] else None
    if found["date"]:
        day = _date(found["date"], today)
    elif weekday is None or found["near"]:
        day = today - timedelta(days=NEAR.get(found["near"] or "", 0))
    elif weekday == today.weekday():
        raise ValueError("est-ce aujourd'hui, ou il y a une semaine ? Donnez la date")
    else:
        day = today - timedelta(days=(today.weekday() - weekday) % len(WEEKDAYS))
    if weekday is not None and weekday != day.weekday():
        raise ValueError(f"le {day:%d/%m/%Y} est un {WEEKDAYS[day.weekday()]}")
    return day


def parse_day(text: str) -> date:
    """Parse a date with its year, the day coming before the month; raise ValueError, in French."""
    words = spelling.folded(text).removeprefix("le ")
    if re.fullmatch(f"{YEAR_FIRST}|{DAY_FIRST}|{SPELT}", words):
        with suppress(ValueError):
            return _date(words, None)
    raise ValueError(f"« {text} » n'est pas une date (2027-06-30 ou 30/06/2027)")


def _date(words: str, today: date | None) -> date:
    """Return the date that one of the patterns matched; without a year, its latest occurrence."""
    if spelt := re.fullmatch(SPELT, words):
        day, month = int(spelt["day"]), _index(spelt["month"], MONTHS) + 1
        if spelt["year"]:
            year = int(spelt["year"])
        elif today:
            year = today.year if (month, day) <= (today.month, today.day) else today.year - 1
        else:
            raise ValueError("l'année manque")
    elif re.fullmatch(YEAR_FIRST, words):
        year, month, day = map(int, re.split("[-/.]", words))
    else:
        day, month, year = map(int, re.split("[-/.]", words))
    try:
        return date(year, month, day)
    except ValueError:
        raise ValueError("ce jour n'existe pas") from None


def _index(word: str, names: Sequence[str]) -> int:
    """Return the index of the only name that a word is, or abbreviates."""
    matching = [index for index, name in enumerate(names) if name.startswith(word)]
    if len(matching) != 1:
        raise ValueError(f"« {word} » n'est pas un mois ; {EXPECTED}")
    return matching[0]
