"""Detect a replay that has stopped before its target, at a commit dated by a fast clock.

PostgreSQL stops at the first commit that is dated after the target. If a later commit bears an
earlier date, the clock has been set back since, and that stop cannot be trusted. Reading all the
later WAL would take too long, so the dates of the repository's files say where to look.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path, PurePath

from backup.repository import commits, stanzas, timelines, wal_index
from backup.repository.timelines import Branch
from backup.restore import restore_command

from citadelle.shared.repository_records import Plan
from citadelle.shared.wal import SEGMENT_BYTES

# Concurrent commits are not written in the order of their dates, and two primaries' clocks differ.
SLACK_SECONDS = 5
# This many segments are read among the last that arrived in time, since some have no commit.
SOUGHT_SEGMENTS = 4


def is_early(plan: Plan, data: Path, folder: Path, position: int, date: float) -> bool:
    """Tell whether the commit at this position and date is followed by one with an earlier date.

    Raises:
        OSError: if the repository cannot be listed.
    """

    def is_earlier(moment: float) -> bool:
        # A date before the backup's comes from a clock that was slow later on.
        return plan["stop"] <= moment < date - SLACK_SECONDS

    branch = _branch(plan, data)
    first = position // SEGMENT_BYTES
    arrivals = {number: arrived for number, arrived in _arrivals(plan, branch) if number >= first}
    arrived_earlier = sorted(number for number, arrived in arrivals.items() if is_earlier(arrived))
    following = max(arrived_earlier, default=first) + 1
    for number in arrivals.keys() & {first, *arrived_earlier[-SOUGHT_SEGMENTS:], following}:
        found = _commits(plan, data, folder, _name(branch, number))
        if any(commit.position > position and is_earlier(commit.date) for commit in found):
            return True
    return False


def _branch(plan: Plan, data: Path) -> Branch:
    """Return the branch that the replay has followed."""
    history = data / f"pg_wal/{plan['last_timeline']:08X}.history"
    ends = timelines.forks(history.read_text()) if history.exists() else {}
    return Branch(plan["last_timeline"], ends)


def _name(branch: Branch, number: int) -> str:
    return wal_index.name(branch.timeline_of(number), number)


def _arrivals(plan: Plan, branch: Branch) -> Iterator[tuple[int, float]]:
    """Yield the number of each archived segment of the branch, with the date of its file."""
    for stanza in plan["stanzas"]:
        listing = restore_command.with_retries(partial(_list_archive, stanza), stanza)
        for path, entry in json.loads(listing).items():
            file = PurePath(path).name
            if path.startswith(f"{plan['version']}-") and wal_index.SEGMENT.fullmatch(file):
                number = wal_index.number(file)
                if file.startswith(_name(branch, number)):
                    yield number, entry["time"]


def _list_archive(stanza: str) -> bytes:
    command, name = stanzas.restore_access(stanza)
    argv = [*command, "--recurse", "--output=json", "repo-ls", f"archive/{name}"]
    done = subprocess.run(argv, capture_output=True, check=False)
    if done.returncode:
        reason = " ".join(done.stderr.decode(errors="replace").split())
        raise OSError(f"le WAL du dépôt ne se liste pas ({reason})")
    return done.stdout


def _commits(plan: Plan, data: Path, folder: Path, segment: str) -> list[commits.Commit]:
    """Return a segment's commits, or none if it is damaged: the restore itself does not need it."""
    place = folder / segment
    argv = [sys.executable, restore_command.__file__, str(folder), segment, str(place), "once"]
    try:
        if subprocess.run(argv, cwd=data, check=False).returncode:
            return []
        return commits.in_file(plan["version"], place)
    finally:
        place.unlink(missing_ok=True)
