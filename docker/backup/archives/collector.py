"""Order the monthly and yearly archives that are missing, collect them, and expire the old ones.

keeper.py starts a pass at each tick. What is missing is worked out from the store, so a missed
month is ordered again for as long as a backup leads to it. The retention keeps those backups
(owed.py).
"""

from __future__ import annotations

import hashlib
import json
import shutil
import threading
from collections.abc import Iterator, Mapping, Sequence
from configparser import ConfigParser
from dataclasses import dataclass, field
from datetime import UTC, datetime, tzinfo
from typing import TypedDict

from backup.archives import ordering, storage, timetable
from backup.archives.ordering import Order
from backup.archives.sealed_dump import DumpError
from backup.archives.storage import Archive
from backup.archives.timetable import Period, Rule
from backup.repository.contents import BACKUPS
from backup.repository.retention import DAY_SECONDS, sound
from backup.repository.state_files import replace, stored

from citadelle.shared.repository_records import ArchiveRow, BackupRow, MissingRow, State

# The missing archives, each with its last failure.
MISSING = BACKUPS / "dumps-missing.json"
# These archives are only in an off-site copy, where their rule still applies to them.
LOST = BACKUPS / "dumps-lost.json"
MEASURES = BACKUPS / "dumps.prom"
THREAD = "archives"
# PITR needs a later commit in the repository, so a month's archive waits this long.
SETTLE_SECONDS = 3600
# Failed orders are given again together, at multiples of this delay and after each backup.
RETRY_SECONDS = 6 * 3600
LATE_SECONDS = 2 * DAY_SECONDS
# Nothing expires this soon after a rule has changed, so that a typing error can be corrected.
GRACE_SECONDS = 7 * DAY_SECONDS
# WAL keeps this share of the disk, and at least this many bytes.
WAL_SHARE, WAL_BYTES = 0.05, 2 * 2**30


class Missing(TypedDict, total=False):
    """A missing archive, as the file MISSING records it."""

    database: str
    period: str
    # These are the reason and the time of its last failure.
    error: str
    failed: float
    # No backup leads to its period any more.
    lost: bool
    late: bool


class Report(TypedDict):
    """What the archives add to the repository's state."""

    archives: list[ArchiveRow]
    missing_archives: list[MissingRow]


def start(settings: ConfigParser, known: State, now: datetime) -> None:
    """Start a pass unless one runs. It has a thread, so that it neither delays nor ends backups."""
    section = settings.items("archives", raw=True) if settings.has_section("archives") else []
    busy = any(thread.name == THREAD for thread in threading.enumerate())
    copied = [name for copy in known["copies"].values() for name in copy["lost_archives"]]
    if (section or copied or storage.STORE.exists() or MEASURES.exists()) and not busy:
        declared = {name: json.loads(value) for name, value in section}
        zone = now.tzinfo or UTC
        work = Pass(known["backups"], now.timestamp(), zone, only_in_copies=copied, **declared)
        threading.Thread(target=work.run, name=THREAD, daemon=True).start()


@dataclass
class Pass:
    """One pass over the archives."""

    backups: Sequence[BackupRow]
    now: float
    zone: tzinfo
    # These three fields come from schedule.ini.
    databases: Mapping[str, Sequence[int]] = field(default_factory=dict)
    recipients: Sequence[str] = ()
    citadelle: str = ""
    # The off-site copies have these archives, and did not find them in the store.
    only_in_copies: Sequence[str] = ()

    def run(self) -> None:
        """Do the pass, then write the orders, what is missing and the metrics."""
        archives = storage.listed()
        storage.cancel_expiry(archives)
        rules = self._rules()
        months = storage.sound_months(archives)
        before = stored(MISSING)
        missing, orders = {}, []
        # No archive of a database expires while the one of its current period is awaited.
        awaited = set()
        for database, rule in rules.items():
            key = storage.key(database)
            for period in timetable.missing(rule, months[key], self.now, self.zone):
                if self.now < period.end:
                    awaited.add(key)
                name = f"{key}.{period.name}"
                row = Missing(database=database, period=period.name, error="", failed=0)
                row |= before.get(name, {})
                was_owed = row["error"] or row.get("late")
                row |= self._lateness(rule, period)
                # An earlier rule may have expired a lost archive, or never have asked for it.
                predates_rule = period.start <= max(rule.changed, rule.since)
                if predates_rule and row["lost"] and not was_owed:
                    continue
                order = self._order(name, rule, period, row)
                try:
                    if order and ordering.collect(order, self._reserve(), self.zone):
                        print(f"archive {name}: stored", flush=True)
                        continue
                    if order:
                        orders.append(order._asdict())
                except (DumpError, OSError) as error:
                    print(f"archive {name}: {error}", flush=True)
                    row |= {"error": str(error), "failed": self.now}
                missing[name] = row
        everywhere = [*archives, *storage.lost(self.only_in_copies)]
        self._expire([archive for archive in everywhere if archive.key not in awaited], rules)
        lost = storage.not_remade(storage.lost(self.only_in_copies), archives)
        damaged = [archive for archive in (*archives, *lost) if archive.damage]
        replace(LOST, json.dumps({"archives": [archive.folder.name for archive in lost]}))
        shared = {"recipients": self.recipients, "citadelle": self.citadelle}
        replace(MISSING, json.dumps(missing))
        replace(
            ordering.ORDERS, json.dumps({"orders": orders, "reserve": self._reserve(), **shared})
        )
        overdue = [row for row in missing.values() if row["late"]]
        replace(
            MEASURES,
            f"citadelle_dump_archives_overdue {len(overdue)}\n"
            f"citadelle_dump_archives_damaged {len(damaged)}\n",
        )

    def _rules(self) -> dict[str, Rule]:
        """Record and return the rules. None is dropped, since a copy may have a lost archive."""
        before = storage.rules()
        rules = timetable.updated(before, self.databases, int(self.now))
        if rules != before:
            with storage.scratch() as folder:
                storage.record(rules, folder)
        return rules

    @property
    def _stops(self) -> list[float]:
        """The end times of the sound backups."""
        return [backup["stop"] for backup in self.backups if sound(backup)]

    def _lateness(self, rule: Rule, period: Period) -> Missing:
        """Return whether a missing archive is ``lost``, and whether it is reported ``late``."""
        if timetable.is_lost(rule, period, self._stops, self.now):
            return {"lost": True, "late": True}
        due = period.start
        if period.start == rule.since:
            due = min(timetable.usable_backups(rule, period, self._stops), default=self.now)
        return {"lost": False, "late": self.now > due + LATE_SECONDS}

    def _order(self, name: str, rule: Rule, period: Period, row: Missing) -> Order | None:
        """Return the order for a missing archive, or None if it has to wait."""
        last = max(self._stops, default=0)
        pitr = period.start != rule.since
        failed = row["failed"]
        ready = last >= period.start or (pitr and self.now >= period.start + SETTLE_SECONDS)
        same_retry_interval = failed // RETRY_SECONDS == self.now // RETRY_SECONDS
        awaits_retry = same_retry_interval and last <= failed
        if row["lost"] or awaits_retry or not ready:
            return None
        # Each attempt has a new name, so that an earlier attempt's result is never collected.
        attempt = hashlib.sha256(json.dumps([failed, self.recipients]).encode()).hexdigest()[:8]
        return Order(f"{name}.{attempt}", row["database"], period.start, period.end, pitr)

    def _reserve(self) -> int:
        """Return the bytes that archives leave free: one more full backup, and room for WAL."""
        disk = shutil.disk_usage(storage.STORE.parent)
        largest = max((backup["stored"] for backup in self.backups), default=0)
        return largest + max(int(WAL_SHARE * (disk.used + disk.free)), WAL_BYTES)

    def _expire(self, archives: Sequence[Archive], rules: Mapping[str, Rule]) -> None:
        """Delete what has expired by this machine's clock, the primary's, and the counted time."""
        last_backup = max((backup["stop"] for backup in self.backups), default=0)
        # A backup from before a jump of the clocks still tells the true time.
        counted = [backup["stop"] + backup["age"] for backup in self.backups]
        now = min(self.now, last_backup, *counted)
        settled = {
            name: rule for name, rule in rules.items() if now >= rule.changed + GRACE_SECONDS
        }
        for archive, month in _expiries(archives, settled):
            if month is not None and month <= timetable.month_of(now, self.zone):
                storage.expire(archive)
                print(f"archive {archive.folder.name}: expired", flush=True)


def _expiries(
    archives: Sequence[Archive], rules: Mapping[str, Rule]
) -> Iterator[tuple[Archive, int | None]]:
    """Yield each archive with the month when it expires, or None if it has no rule."""
    by_key = {storage.key(name): rule for name, rule in rules.items()}
    months = storage.sound_months(archives)
    for one in archives:
        rule = by_key.get(one.key)
        yield one, timetable.expiry(rule, one.month, months[one.key]) if rule else None


def report() -> Report:
    """Return the stored and the missing archives, for `invoke backup.list`."""
    rules = storage.rules()
    databases = {storage.key(name): name for name in rules}
    archives = [*storage.listed(), *storage.lost(stored(LOST).get("archives", ()))]
    archives.sort(key=lambda archive: archive.folder)
    rows: list[ArchiveRow] = [
        {
            "database": archive.manifest.get("database") or databases.get(archive.key, archive.key),
            "period": timetable.label(archive.month),
            "instant": archive.manifest.get("instant"),
            "size": archive.manifest.get("size"),
            "sha256": archive.manifest.get("sha256"),
            "path": str(archive.folder / storage.DUMP),
            "expires": f"{timetable.label(month)}-01" if month else None,
            "damage": archive.damage,
        }
        for archive, month in _expiries(archives, rules)
    ]
    missing: list[MissingRow] = [
        {
            "database": row["database"],
            "period": row["period"],
            "error": row["error"],
            "late": row["late"],
            "lost": bool(row["lost"]),
        }
        for row in stored(MISSING).values()
    ]
    return {"archives": rows, "missing_archives": missing}
