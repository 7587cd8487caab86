"""Move dates towards the past, by one number of days for each person (the rule `shift`)."""

from __future__ import annotations

import hashlib
import hmac
import re
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

from backup.mask.text import encoded

MAX_DAYS = 365
# Applications write dates outside these bounds for "unknown" or "never". Such a date keeps its
# meaning, and would give away the person's offset if it moved.
FIRST_DAY, LAST_DAY = "1900-01-02", "2098-12-31"
# This finds the days of a date, a timestamp, a range or an array, except those before Christ.
DAY = re.compile(r"(?<!\d)\d{4}-\d\d-\d\d(?![\d :.+]* BC)")


class Dates:
    """The offsets under one key."""

    def __init__(self, key: bytes) -> None:
        self._hash = hashlib.blake2s(key=hmac.digest(key, b"dates", "sha256"), digest_size=8)

    def offset(self, person: str) -> timedelta:
        """Return a person's offset, whatever the type or the padding of their key."""
        state = self._hash.copy()
        state.update(encoded(person.strip().lstrip("0").lower()))
        return timedelta(1 + int.from_bytes(state.digest()) % MAX_DAYS)

    def shift(self, value: str, person: str) -> str:
        """Move every date of a value by whole days of 24 hours, which keeps all durations."""
        offset = self.offset(person)
        if DAY.fullmatch(value):
            return _moved(value, offset)
        return DAY.sub(lambda found: _moved(found[0], offset), value)

    def shift_local(self, value: str, person: str, zone: ZoneInfo) -> str:
        """Move a timestamptz by calendar days, so that midnight stays midnight in a time zone."""
        found = DAY.match(value)
        if not found or not FIRST_DAY <= found[0] <= LAST_DAY:
            return value
        local = datetime.fromisoformat(value).astimezone(zone)
        return (local - self.offset(person)).astimezone(UTC).isoformat(" ")


def _moved(day: str, offset: timedelta) -> str:
    return (date.fromisoformat(day) - offset).isoformat() if FIRST_DAY <= day <= LAST_DAY else day
