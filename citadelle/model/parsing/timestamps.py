"""Parse a point in time written in French, in ISO 8601, or as a log or psql prints it."""

from __future__ import annotations

import re
import unicodedata
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, available_timezones

NEAR = {"aujourd'hui": 0, "hier": 1, "avant-hier": 2}
MOMENT = re.compile(
    r"(le )?((?P<iso>\d{4}-\d{2}-\d{2})|(?P<french>\d{1,2}/\d{1,2}/\d{4})"
    rf"|(?P<near>{'|'.join(NEAR)}))?,?[ t]?([àa] )?"
    r"(?P<hour>\d{1,2}) ?(heures?|[h:]) ?((?P<minute>\d{2})( ?min)?"
    r"((:|(?<=min) ?)(?P<second>\d{2})([.,](?P<fraction>\d{1,9}))?( ?s)?)?)?"
    r" ?\(?(?P<zone>[a-z+-][\w/:+-]*)?\)?"
)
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
    words = re.sub("[’‘ʼ`´]", "'", " ".join(unicodedata.normalize("NFC", text).split()).lower())
    try:
        if words.startswith("il y a "):
            return now.astimezone(UTC) - _elapsed(words.removeprefix("il y a "))
        if found := MOMENT.fullmatch(words):
            return _absolute(found, now)
    except (ValueError, OverflowError) as error:
        raise ValueError(f"« {text} » : {error}") from None
    raise ValueError(f"« {text} » : {EXPECTED}")


def _elapsed(words: str) -> timedelta:
    words = re.sub(r"((h|heures?) ?\d{2})$", r"\1 min", words)
    if AMOUNT.sub("", words):
        raise ValueError(EXPECTED)
    amounts = AMOUNT.findall(words)
    return timedelta(seconds=sum((int(n) if n.isdigit() else 1) * UNITS[u] for n, u in amounts))


def _absolute(found: re.Match[str], now: datetime) -> datetime:
    local = now.astimezone(_zone(found["zone"])) if found["zone"] else now
    at = datetime.combine(_day(found, local), _clock(found), local.tzinfo)
    if at.timestamp() > now.timestamp() and not (found["iso"] or found["french"] or found["near"]):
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
    try:
        return time(hour, minute, second, int((found["fraction"] or "")[:6].ljust(6, "0")))
    except ValueError:
        raise ValueError("cette heure n'existe pas") from None


def _day(found: re.Match[str], now: datetime) -> date:
    try:
        if found["iso"]:
            return date.fromisoformat(found["iso"])
        if found["french"]:
            day, month, year = map(int, found["french"].split("/"))
            return date(year, month, day)
    except ValueError:
        raise ValueError("ce jour n'existe pas") from None
    return now.date() - timedelta(days=NEAR.get(found["near"] or "", 0))
