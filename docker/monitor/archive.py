"""After a promotion: archive the WAL that the former primary sent here, not to the repository."""

from __future__ import annotations

import json
import logging
import re
import subprocess
import time
from collections.abc import Callable
from typing import Any

from succession.keys import read

from monitor.node import PGDATA, control_data
from monitor.probe import Probe

PERIOD_SECONDS, RETRY_SECONDS = 2.0, 10.0
# For so long none of the missing segments must have arrived; the second, while a node returns.
QUIET_SECONDS, RETURN_SECONDS = 10, 120
SEGMENT = re.compile(r"[0-9A-F]{24}")
SEGMENT_BYTES = 16 * 2**20


def _pgbackrest(*words: str) -> str:
    argv = ["pgbackrest", "--config=/etc/citadelle/pgbackrest.conf", "--stanza=main", *words]
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def _ends(timeline: int) -> dict[int, int]:
    """Return the LSN at which each earlier timeline ends."""
    history = PGDATA / f"pg_wal/{timeline:08X}.history"
    rows = re.findall(r"^(\d+)\t(\w+)/(\w+)", history.read_text() if timeline > 1 else "", re.M)
    return {int(n): (int(high, 16) << 32) + int(low, 16) for n, high, low in rows}


def _name(timeline: int, lsn: int) -> str:
    return f"{timeline:08X}{lsn >> 32:08X}{lsn // SEGMENT_BYTES % 256:08X}"


def _whole(timeline: int) -> set[str]:
    """Return the whole segments of earlier timelines that PostgreSQL is not about to archive."""
    wal, ends = PGDATA / "pg_wal", _ends(timeline)
    done = [p.stem for p in wal.glob("archive_status/*.done") if SEGMENT.fullmatch(p.stem)]
    found = set()
    for earlier, end in ends.items():
        found |= {name for name in done if _name(earlier, 0) <= name < _name(earlier, end)}
        # After a switch record the rest is padding: if that never came, nobody marked the segment.
        last = _name(earlier, end - 1)
        unmarked = (wal / last).exists() and not (wal / f"archive_status/{last}.ready").exists()
        if end % SEGMENT_BYTES == 0 and unmarked:
            found.add(last)
    return found


def missing(timeline: int) -> list[str]:
    """Return the whole segments of earlier timelines that are here and not in the repository."""
    here = _whole(timeline)
    if not here:
        return []
    archive = json.loads(_pgbackrest("info", "--output=json"))[0]["archive"][-1]
    for folder in {name[:16] for name in here}:
        listed = _pgbackrest("repo-ls", f"archive/main/{archive['id']}/{folder}")
        # A push that was killed leaves its temporary file.
        here -= {line.partition("-")[0] for line in listed.split() if not line.endswith(".tmp")}
    # Older ones have expired.
    return sorted(name for name in here if archive["min"] and name > archive["min"])


def _queue(name: str) -> None:
    """Leave a segment to PostgreSQL's archiver: it tries again, and no checkpoint recycles it."""
    status = PGDATA / "pg_wal/archive_status" / name
    try:
        status.with_suffix(".done").rename(status.with_suffix(".ready"))
    except FileNotFoundError:  # never marked; or just recycled, and the archiver drops the mark
        status.with_suffix(".ready").touch(0o640)


def _timeline() -> int:
    data = control_data()
    # The second, until the first checkpoint after the promotion.
    names = ("Latest checkpoint's TimeLineID", "Min recovery ending loc's timeline")
    return max(int(data[name]) for name in names)


class Archive:
    """Run in a thread of its own: the repository may be away.

    The former primary goes first: two who push one segment at once write to the same file.
    """

    def __init__(self, probe: Probe, call: Callable[..., Any]) -> None:
        self.probe, self.call, self._done = probe, call, False
        self._missing: list[str] = []
        self._changed = 0.0

    def turn(self) -> float:
        """Work until none is missing since the promotion; return the seconds to the next look."""
        if not self.probe.served:
            self._done, self._missing = False, []
        elif not self._done and self.probe.node.archives:
            try:
                self._complete()
            except (subprocess.CalledProcessError, LookupError) as error:
                logging.info("WAL de l'ancien primaire : le dépôt ne répond pas (%r)", error)
                self._missing = []
                return RETRY_SECONDS
        return PERIOD_SECONDS

    def _complete(self) -> None:
        names = missing(_timeline())
        if names != self._missing:
            self._missing, self._changed = names, time.monotonic()
        self._done, quiet = not names, time.monotonic() - self._changed
        for name in names:
            if quiet < (RETURN_SECONDS if self._returning() else QUIET_SECONDS):
                return
            _queue(name)
            logging.info("segment %s à archiver à la place de l'ancien primaire", name)

    def _returning(self) -> bool:
        """Tell whether another node stops or recovers: it then archives what it has."""
        node = self.probe.node
        return any(
            name != node.name and (row.get("role"), row.get("state")) != ("replica", "running")
            for name, row in read(self.call, node.prefix).below("members/").items()
        )
