"""Archive the WAL kept on this node (docker/backup/keep-wal), and delete it once archived."""

from __future__ import annotations

import logging
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple

from backup.repository import wal_index
from backup.repository.timelines import Branch, lsn
from failover.keys import Keys, encoded

from citadelle.shared import data_paths
from citadelle.shared.wal import SEGMENT_BYTES
from monitor import repository
from monitor.node import PGDATA, Node

KEPT = Path(data_paths.UNARCHIVED)
# A kept file is named after its segment, followed by the LSN at which its timeline began.
NAME = re.compile(r"[0-9A-F]{24}-([0-9A-F]+_[0-9A-F]+)?")
PERIOD_SECONDS, STANDBY_SECONDS = 2.0, 10.0
# A node sends missing segments only after none has arrived for this long: when a node is absent,
# when one may still be a primary (beyond pgBackRest's protocol-timeout), and when the primary has
# skipped them.
ABSENT_SECONDS, FORMER_SECONDS, SKIPPED_SECONDS = 10, 25, 120
LOCK_SECONDS = 60


class Backlog(NamedTuple):
    """Segments that the repository lacks, and the time since which none of them has arrived."""

    segments: list[Path]
    since: float


class Archive:
    """Archive kept segments, in a separate thread because the repository may be unreachable.

    Only one node pushes at a time: two pushes of one segment would write to the same file.
    """

    def __init__(self, node: Node, call: Callable[..., Any]) -> None:
        self.node, self.call = node, call
        self._backlogs: dict[str, Backlog] = {}
        self._last_archived, self._timeline, self._due = "", 0, 0.0

    def turn(self, keys: Keys) -> float:
        """Run one check; return the seconds until the next one."""
        branch, leads = self._branch(keys), keys.primary == self.node.name
        if branch and leads and branch.tip != self._timeline:
            _mark_last_segments_ready(branch)
            self._timeline = branch.tip
        files = sorted(path for path in KEPT.glob("*") if NAME.fullmatch(path.name))
        if files and self.node.archives and (leads or time.monotonic() >= self._due):
            self._due = time.monotonic() + STANDBY_SECONDS
            # If the repository is unreachable, the backlogs stay cleared and their timers restart.
            previous = self._backlogs
            self._backlogs = {}
            missing = self._prune_archived(files)
            if branch:
                missing = _prune_other_branches(missing, branch)
                overdue = self._update_backlogs(missing, branch, keys, previous)
                if overdue:
                    self._send(overdue, keys)
        return PERIOD_SECONDS

    def _branch(self, keys: Keys) -> Branch | None:
        """Return the primary's branch, if this node is on it."""
        own = keys.json(f"members/{self.node.name}")
        primary = keys.json(f"members/{keys.primary}")
        follows = keys.primary == self.node.name or own.get("replication_state") == "streaming"
        timeline = primary.get("timeline") if primary.get("role") == "primary" else None
        if timeline and follows and own.get("timeline") == timeline:
            return repository.local_branch(int(own["timeline"]))
        return None

    def _prune_archived(self, files: list[Path]) -> list[Path]:
        """Delete the segments that the repository has or has expired; return the others."""
        archived = repository.archived()
        folders = {path.name[:16] for path in files}
        there = {name.partition("-")[0] for one in folders for name in archived.names(one)}
        for path in files:
            if path.name[:24] in there or path.name < archived.oldest:
                self._last_archived = path.name
                path.unlink(missing_ok=True)
        return [path for path in files if path.exists()]

    def _update_backlogs(
        self, missing: list[Path], branch: Branch, keys: Keys, previous: dict[str, Backlog]
    ) -> list[Path]:
        """Time the missing segments, and return those that no primary is sending."""
        timeline = f"{branch.tip:08X}"
        now = time.monotonic()
        earlier = [path for path in missing if path.name < timeline]
        # The primary has skipped a segment of its timeline if it has archived a later one.
        skipped = []
        if self._last_archived.startswith(timeline):
            skipped = [path for path in missing if timeline < path.name < self._last_archived]
        overdue = []
        for kind, segments, timeout in (
            ("earlier", earlier, self._former_primary_timeout(keys)),
            ("skipped", skipped, SKIPPED_SECONDS),
        ):
            before = previous.get(kind, Backlog([], now))
            none_arrived = set(before.segments) <= set(segments)
            since = before.since if before.segments and none_arrived else now
            self._backlogs[kind] = Backlog(segments, since)
            if now - since >= timeout:
                overdue.extend(before.segments)
        return overdue

    def _former_primary_timeout(self, keys: Keys) -> float:
        """Return how long a former primary is given to archive its own segments."""
        for name, member in keys.below("members/").items():
            if name != keys.primary and member.get("role") != "replica":
                return FORMER_SECONDS
        return ABSENT_SECONDS

    def _send(self, files: list[Path], keys: Keys) -> None:
        """Take the archiving lock in etcd, and push segments for as long as it is held."""
        lease = {"ID": self.call("/lease/grant", {"TTL": LOCK_SECONDS})["ID"]}
        lock = {
            "key": keys.key("archiving"),
            "value": encoded(self.node.name),
            "lease": lease["ID"],
        }
        absent = Keys(keys.prefix, []).unchanged("archiving")
        try:
            taken = self.call("/kv/txn", {"compare": absent, "success": [{"request_put": lock}]})
            if not taken.get("succeeded"):
                return
            # Another node may have pushed some of them before it released the lock.
            for path in self._prune_archived(files):
                if not self.call("/lease/keepalive", lease)["result"].get("TTL"):
                    break
                _push(path)
        finally:
            self.call("/lease/revoke", lease)


def _prune_other_branches(files: Iterable[Path], branch: Branch) -> list[Path]:
    """Delete other branches' segments, whose names ours may reuse; return the rest."""
    found = []
    for path in files:
        recorded_start = path.name[25:].replace("_", "/")
        start = branch.start(int(path.name[:8], 16))
        if start is not None and (not recorded_start or lsn(recorded_start) == start):
            found.append(path)
        # etcd may not know yet of a promotion that PostgreSQL has followed.
        elif time.time() > path.stat().st_ctime + FORMER_SECONDS:
            logging.info("segment %s supprimé : sa timeline est abandonnée", path.name[:24])
            path.unlink()
    return found


def _push(path: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        segment = Path(folder, path.name[:24])
        read = subprocess.run(["zstd", "-dcfq", path], capture_output=True, check=False)
        try:
            if read.returncode < 0:
                raise OSError("zstd a été tué")
            if read.returncode or len(read.stdout) != SEGMENT_BYTES:
                raise repository.RefusedError("sa copie est abîmée")
            segment.write_bytes(read.stdout)
            repository.push(segment)
            logging.info("segment %s archivé à la place de son primaire", segment.name)
        except repository.RefusedError as error:
            logging.warning("segment %s supprimé sans être archivé : %s", segment.name, error)
    path.unlink(missing_ok=True)


def _mark_last_segments_ready(branch: Branch) -> None:
    """Mark the last segment before a fork as ready, in case its padding never arrived."""
    wal = PGDATA / "pg_wal"
    for timeline, end in branch.ends.items():
        last = wal_index.name(timeline, end // SEGMENT_BYTES - 1)
        marked = any(wal.glob(f"archive_status/{last}.*"))
        if end % SEGMENT_BYTES == 0 and (wal / last).exists() and not marked:
            (wal / f"archive_status/{last}.ready").touch(0o640)
