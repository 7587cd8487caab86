"""After a promotion: archive the WAL that the former primary sent here, not to the repository."""

from __future__ import annotations

import json
import logging
import re
import subprocess

from monitor.node import PGDATA, control_data
from monitor.probe import Probe

PERIOD_SECONDS, RETRY_SECONDS = 2.0, 30.0
SEGMENT = re.compile(r"[0-9A-F]{24}")


def _pgbackrest(*words: str) -> str:
    argv = ["pgbackrest", "--config=/etc/citadelle/pgbackrest.conf", "--stanza=main", *words]
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def _ends(timeline: int) -> dict[str, str]:
    """Return the segment in which each earlier timeline ends: that one is partial."""
    history = PGDATA / f"pg_wal/{timeline:08X}.history"
    rows = re.findall(r"^(\d+)\t(\w+)/(\w+)", history.read_text() if timeline > 1 else "", re.M)
    return {f"{int(n):08X}": f"{high:0>8}{int(low, 16) >> 24:08X}" for n, high, low in rows}


def missing(timeline: int) -> list[str]:
    """Return the whole segments of earlier timelines that are here and not in the repository."""
    done = (path.stem for path in (PGDATA / "pg_wal/archive_status").glob("*.done"))
    ends = _ends(timeline)
    here = {name for name in done if SEGMENT.fullmatch(name) and name[8:] < ends.get(name[:8], "")}
    if not here:
        return []
    archive = json.loads(_pgbackrest("info", "--output=json"))[0]["archive"][-1]
    for folder in {name[:16] for name in here}:
        listed = _pgbackrest("repo-ls", f"archive/main/{archive['id']}/{folder}")
        here -= {line.partition("-")[0] for line in listed.splitlines()}
    # Older ones have expired.
    return sorted(name for name in here if archive["min"] and name > archive["min"])


class Archive:
    """Run in a thread of its own: the repository may be away."""

    def __init__(self, probe: Probe) -> None:
        self.probe, self._done = probe, False

    def turn(self) -> float:
        """Do it once after each promotion; return the seconds until the next look."""
        if not self.probe.served:
            self._done = False
        elif not self._done and self.probe.node.archives:
            data = control_data()
            try:
                # The second, until the first checkpoint after the promotion.
                names = ("Latest checkpoint's TimeLineID", "Min recovery ending loc's timeline")
                for name in missing(max(int(data[name]) for name in names)):
                    _pgbackrest("--no-archive-async", "archive-push", f"{PGDATA}/pg_wal/{name}")
                    logging.info("segment %s archivé à la place de l'ancien primaire", name)
            except (subprocess.CalledProcessError, LookupError) as error:
                logging.info("WAL de l'ancien primaire : le dépôt ne le prend pas (%r)", error)
                return RETRY_SECONDS
            self._done = True
        return PERIOD_SECONDS
