"""Take the backups of /etc/citadelle/schedule.ini when they are due.

``state`` prints the repository's state, ``check`` first looks for the files of every backup,
``drilled`` records a restore drill's result, and ``rebuilt NODE`` clears a node's damaged pages.

It runs beside the repository, so no operator's machine has to be on. A backup is due when the last
one of its kind is older than its last scheduled time, so a missed backup is caught up without any
scheduler state. Every date in that comparison is by this machine's clock. It needs only the
standard library.
"""

from __future__ import annotations

import configparser
import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, cast
from zoneinfo import ZoneInfo

from backup import jobs
from backup.archives import collector
from backup.archives.owed import SCHEDULE
from backup.repository import clocks, integrity, migration, retention, stanzas, take
from backup.repository.contents import BACKUPS, CHECKED, DRILL, MADE, PAGES, created, state
from backup.repository.state_files import open_untrusted, replace, stored

from citadelle.shared import repository_layout
from citadelle.shared.repository_records import State

# The metrics exporter reads this file under an account that cannot read the backups.
MEASURES = BACKUPS / "measures.prom"
# drill.py writes its result here. The drill has run code from the applications' databases, so the
# file is untrusted.
DRILL_RESULT = Path(repository_layout.DRILL_PATH, "found.json")
DRILL_RESULT_LENGTH = 4096
# These types of backup satisfy each scheduled type: a full one also counts as a differential one.
SATISFIED_BY = {"full": ("full",), "diff": ("full", "diff"), "incr": ("full", "diff", "incr")}
TICK_SECONDS = 20
BUSY_SECONDS = 86400
# This is the interval between checks for missing files, and between retries of a verification.
CHECK_SECONDS = 3600
# Each reported gap is a Prometheus series, so their number is limited.
MEASURED_GAPS = 10
# A failed backup is retried soon, since the cause may have passed (a failover, a restart of the
# repository). The delay then doubles, since the cluster may need an operator.
RETRY_SECONDS, RETRY_SECONDS_AT_MOST = 60, 600


def next_due(day: str, at: str, since: datetime) -> datetime:
    """Return the first scheduled time after ``since``."""
    hour, minute = map(int, at.split(":"))
    due = since.replace(hour=hour, minute=minute, second=0, microsecond=0)
    while due <= since or day not in ("*", str(due.weekday())):
        due += timedelta(days=1)
    return due


def due_since(day: str, at: str, last_run: float, now: datetime) -> datetime | None:
    """Return since when a job is due, or None if it is not.

    A run that is dated in the future says nothing, so the job runs again, which dates it anew.
    """
    if clocks.is_future(last_run, now.timestamp()):
        return now
    scheduled = next_due(day, at, datetime.fromtimestamp(last_run, now.tzinfo))
    return scheduled if scheduled <= now else None


def _created(known: State) -> float:
    """Return when the repository was created, which `refresh_state` has recorded by now."""
    return cast("float", known["since"])


def missed(known: State, schedule: list[str], now: datetime) -> Iterator[tuple[str, datetime]]:
    """Yield each kind of backup that is late, and since when, the most complete first."""
    rows = known["backups"]
    for kind, as_good in SATISFIED_BY.items():
        dates = [row["taken"] for row in rows if row["type"] in as_good]
        taken = dates[-1] if dates else _created(known)
        for wanted, day, at in map(str.split, schedule):
            if wanted == kind and (scheduled := due_since(day, at, taken, now)):
                yield kind, scheduled


def due(known: State, schedule: list[str], now: datetime) -> str | None:
    """Return the backup to take now, if any; the first one of all is the operator's (`up`)."""
    rows = known["backups"]
    if not rows:
        return None
    if late := next(missed(known, schedule, now), None):
        kind, _ = late
        return kind
    last = rows[-1]
    if last["version"] != known["version"]:
        return None  # `invoke upgrade` takes the first backup of a version
    if last["stanza"] < known["stanza"]:
        return "full"  # the first one under a new key, even if `invoke rotate` was killed
    intact = [row for row in rows if not row["damage"]]
    if not intact:
        return "full"
    last = intact[-1]
    # What came after a gap can only be replayed from a backup of that time.
    gap_dates = [gap["until"] for gap in known["gaps"] if gap["next"] > last["first"]]
    taken = last["taken"] if last["taken"] <= now.timestamp() else 0
    gap_since_last = any(taken < date <= now.timestamp() for date in gap_dates)
    # A PITR stops at the first commit dated after its target, so it cannot cross a step back.
    return "incr" if gap_since_last or last["abandoned"] or last["set_back"] else None


def measure(known: State, schedule: list[str], now: datetime, *, busy: bool) -> None:
    """Write the metrics, in Prometheus's text format, for the node's exporter.

    A backup that is being taken (``busy``) has a day before it is late.
    """
    late = max(((now - at).total_seconds() for _, at in missed(known, schedule, now)), default=0)
    if busy:
        late = max(late - BUSY_SECONDS, 0)
    stops = {backup["type"]: backup["stop"] for backup in known["backups"]}
    drill = known["drill"]
    lines = [
        f"citadelle_backup_overdue_seconds {late:.0f}",
        *(f'citadelle_backup_last_timestamp_seconds{{type="{t}"}} {s}' for t, s in stops.items()),
        f"citadelle_repository_created_timestamp_seconds {known['since']:.0f}",
    ]
    if known["archived"]:
        lines.append(f"citadelle_archive_last_timestamp_seconds {known['archived']:.0f}")
    if drill:
        lines += [
            f"citadelle_drill_last_timestamp_seconds {drill['date']:.0f}",
            f"citadelle_drill_problems {len(drill['problems'])}",
        ]
    replace(MEASURES, "".join(f"{line}\n" for line in (*lines, *integrity_metrics(known))))


def _count_damage(known: State) -> int:
    """Count the damaged backups and segments, and the other signs of damage."""
    backups = known["backups"]
    damaged_backups = [backup for backup in backups if backup["damage"]]
    count = len(damaged_backups) + len(known["damaged_wal"]) + len(known["damaged_histories"])
    if backups and backups[-1]["error"]:  # the last backup has damaged pages
        count += 1
    if known["unexplained"]:  # the verification failed without naming a file
        count += 1
    return count


def integrity_metrics(known: State) -> Iterator[str]:
    """Yield the metrics for WAL gaps, damage and off-site copies."""
    if known["lsn"]:
        yield f"citadelle_archive_lsn_bytes {known['lsn']}"
    oldest = min((backup["last"] for backup in known["backups"]), default=float("inf"))
    holes = {g["segment"]: g for g in known["gaps"] if g["segment"] and g["next"] > oldest}
    for name, gap in [*holes.items()][-MEASURED_GAPS:]:
        yield f'citadelle_archive_gap_segments{{segment="{name}"}} {gap["next"] - gap["last"] - 1}'
    yield f"citadelle_repository_damaged {_count_damage(known)}"
    for node in known["damaged_nodes"]:
        yield f'citadelle_backup_damaged_pages{{node="{node}"}} 1'
    yield f"citadelle_verify_last_timestamp_seconds {known['verified'] or known['since']:.0f}"
    for kind, copy in known["copies"].items():
        last = copy["date"] or known["since"]
        yield f'citadelle_copy_last_timestamp_seconds{{copie="{kind}"}} {last:.0f}'
        yield f'citadelle_repository_lost_files{{copie="{kind}"}} {copy["lost_count"]}'
        if kind == "s3" and copy["date"]:
            days = copy["days"] if copy["lock"] == "COMPLIANCE" else 0
            yield f"citadelle_copy_lock_days {days:.1f}"


def retry_delay(failed: bool, before: int) -> int:
    """Return the delay before the next backup may start; ``before`` is the previous delay."""
    if not failed:
        return 0
    delay = 2 * before if before else RETRY_SECONDS
    return min(delay, RETRY_SECONDS_AT_MOST)


def collect_drill_result() -> None:
    """Record the last drill's result, if it is valid and new."""
    known = stored(DRILL).get("date", 0)
    if known > time.time():
        known = 0
    try:
        with open(DRILL_RESULT, opener=open_untrusted) as file:
            result = json.loads(file.read(DRILL_RESULT_LENGTH))
        date = float(result["date"])
        problems = [_text(problem) for problem in result["problems"]]
        seconds = float(result["seconds"])
    except (OSError, ValueError, TypeError, KeyError, OverflowError):
        return
    if known < date <= time.time() and 0 <= seconds < date:
        drilled(date, seconds, problems)


def _text(word: object) -> str:
    """Return a value as encodable text: JSON may hold lone surrogates."""
    return str(word).encode(errors="replace").decode()


def drilled(date: float, seconds: float, problems: list[str]) -> None:
    """Record a drill's result and how long the restored data took to accept connections."""
    replace(DRILL, json.dumps({"date": date, "seconds": seconds, "problems": problems}))


def main() -> None:
    """Start backups and verifications when they are due, and write the metrics, for ever."""
    started, delay, retry_at = False, 0, 0.0
    while True:
        reap()
        # The file is read at each turn, because a restart would end the backup under way.
        settings = configparser.ConfigParser()
        settings.read(SCHEDULE)
        rows = dict(settings["schedule"])
        zone = ZoneInfo(rows.pop("zone"))
        schedule = list(rows.values())
        verify = settings["checks"]["verify"]
        copies = settings["checks"]["copies"].split()
        now = datetime.now(zone)
        busy = jobs.running("full")
        if started and not busy:
            failure = jobs.status("full").get("error", "killed")
            print(f"backup: {failure or 'done'}", flush=True)
            delay = retry_delay(bool(failure), delay)
            started, retry_at = False, time.monotonic() + delay
        try:
            # This also runs during a backup, which may last for hours.
            if known := refresh_state(copies):
                measure(known, schedule, now, busy=busy)
                collector.start(settings, known, now)
                kind = due(known, schedule, now)
                if kind and not busy and time.monotonic() >= retry_at:
                    print(f"backup {kind}: due", flush=True)
                    started = jobs.start(kind)
                if verification_due(known, verify, now) and jobs.start(jobs.VERIFY):
                    print("verify: due", flush=True)
        except (OSError, subprocess.SubprocessError) as error:
            print(f"state: {error}", flush=True)
        time.sleep(TICK_SECONDS)


def reap() -> None:
    """Collect the jobs that have ended: as process 1, this is their parent."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def verification_due(known: State, scheduled: str, now: datetime) -> bool:
    """Tell whether a scheduled time has passed since the last verification."""
    last = jobs.status(jobs.VERIFY)
    if not scheduled:
        return False
    if last.get("error") and _is_recent(last["at"], now.timestamp()):
        return False
    _, day, at = scheduled.split()
    return due_since(day, at, known["verified"] or _created(known), now) is not None


def _is_recent(date: float, now: float) -> bool:
    return abs(now - date) < CHECK_SECONDS


def refresh_state(copies: list[str]) -> State | None:
    """Return the repository's state with the configured copies; None before it is initialised."""
    if not stanzas.having():
        return None
    for name in stanzas.present():
        stanzas.link(name)  # a copy of the repository has no links
    for folder in (BACKUPS.parent, BACKUPS):  # the exporter reads MEASURES
        folder.chmod(0o755)
    jobs.make_room()
    if created() is None:
        replace(MADE, f"{time.time():.0f}")
    collect_drill_result()
    if not _is_recent(stored(CHECKED).get("date", 0), time.time()):
        integrity.check()
    known = state()
    ages = retention.ages(known)
    for backup in known["backups"]:
        backup["age"] = ages[backup["label"]]
    migration.record_expiry(known)
    damaged = known["damaged_nodes"]
    known["damaged_nodes"] = {node: damaged[node] for node in take.hosts() if node in damaged}
    return known | {"copies": {kind: known["copies"][kind] for kind in copies}}


def troubles() -> dict[str, Any]:
    """Return why the last backup failed, and whether the repository is full."""
    full = retention.full()
    return {"failure": jobs.status("full").get("error", ""), "full": full}


if __name__ == "__main__":
    if sys.argv[1:] in (["state"], ["check"]):
        try:
            if sys.argv[1] == "check":
                integrity.check()
            print(json.dumps({**state(), **troubles(), **collector.report(), "clock": time.time()}))
        except OSError as error:  # an operator reads it
            sys.exit(str(error))
    elif sys.argv[1:2] == ["rebuilt"]:
        replace(PAGES, json.dumps({k: v for k, v in stored(PAGES).items() if k != sys.argv[2]}))
    elif sys.argv[1:2] == ["drilled"]:
        drilled(float(sys.argv[2]), float(sys.argv[3]), sys.argv[4:])
    else:
        with contextlib.suppress(KeyboardInterrupt):  # the engine stops it with SIGINT
            main()
