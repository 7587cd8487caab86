"""Tell the retention how far back the archives that are still to be made need the backups.

This is worked out from the store, and not from what collector.py last wrote, so it also holds
while that program is stopped or the disk is full.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from configparser import ConfigParser
from pathlib import Path
from zoneinfo import ZoneInfo

from backup.archives import storage, timetable

SCHEDULE = Path("/etc/citadelle/schedule.ini")


def instants(backup_stops: Sequence[float], now: float) -> list[float]:
    """Return the instant of each missing archive that one of these sound backups leads to."""
    settings = ConfigParser(interpolation=None)
    settings.read(SCHEDULE)
    if not settings.has_section("archives"):
        return []
    zone = ZoneInfo(settings["schedule"]["zone"])
    declared = json.loads(settings["archives"]["databases"])
    months = storage.sound_months(storage.listed())
    starts = []
    for database, rule in timetable.updated(storage.rules(), declared, int(now)).items():
        for period in timetable.missing(rule, months[storage.key(database)], now, zone):
            if not timetable.is_lost(rule, period, backup_stops, now):
                starts.append(period.start)
    return starts
