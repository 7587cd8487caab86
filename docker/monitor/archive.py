"""Archive the WAL kept on this node (docker/backup/keep-wal), and delete it once archived."""

from __future__ import annotations

import logging
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from backup import wal_index
from backup.timelines import Branch, lsn
from backup.wal_index import SEGMENT_BYTES
from failover.keys import Keys, encoded

from monitor import repository
from monitor.node import PGDATA, Node

KEPT = Path("/var/lib/citadelle/unarchived")
# A segment, and where its timeline began.
NAME = re.compile(r"[0-9A-F]{24}-([0-9A-F]+_[0-9A-F]+)?")
PERIOD_SECONDS, STANDBY_SECONDS = 2.0, 10.0
# A node sends missing segments only after none has arrived for this long: when a node is absent,
# when one may still be a primary (beyond pgBackRest's protocol-timeout), and when the primary has
# skipped them.
ABSENT_SECONDS, FORMER_SECONDS, SKIPPED_SECONDS = 10, 25, 120
LOCK_SECONDS = 60


class Archive:
    """Archive kept segments, in a separate thread because the repository may be unreachable.

    Only one node pushes at a time: two pushes of one segment would write to the same file.
    """

    def __init__(self, node: Node, call: Callable[..., Any]) -> None:
        self.node, self.call = node, call
        self._since: dict[bool, tuple[list[Path], float]] = {}
        self._newest, self._timeline, self._due = "", 0, 0.0

    def turn(self, keys: Keys) -> float:
        """Run one check; return the seconds until the next one."""
        branch, leads = self._branch(keys), keys.primary == self.node.name
        if branch and leads and branch.tip != self._timeline:
            _mark_last(branch)
            self._timeline = branch.tip
        files = sorted(path for path in KEPT.glob("*") if NAME.fullmatch(path.name))
        if files and self.node.archives and (leads or time.monotonic() >= self._due):
            self._due = time.monotonic() + STANDBY_SECONDS
            # Time without the repository does not count.
            since, self._since = self._since, {}
            missing = self._missing(files)
            if branch and (late := self._late(_own(missing, branch), branch, keys, since)):
                self._send(late, keys)
        return PERIOD_SECONDS

    def _branch(self, keys: Keys) -> Branch | None:
        """Return the primary's branch, if this node is on it."""
        own, primary = (keys.json(f"members/{name}") for name in (self.node.name, keys.primary))
        follows = keys.primary == self.node.name or own.get("replication_state") == "streaming"
        timeline = primary.get("timeline") if primary.get("role") == "primary" else None
        same = timeline and follows and own.get("timeline") == timeline
        return repository.local_branch(int(own["timeline"])) if same else None

    def _missing(self, files: list[Path]) -> list[Path]:
        """Delete the segments that the repository has or has expired; return the others."""
        archived = repository.archived()
        folders = {path.name[:16] for path in files}
        there = {name.partition("-")[0] for one in folders for name in archived.names(one)}
        for path in files:
            if path.name[:24] in there or path.name < archived.oldest:
                self._newest = path.name
                path.unlink(missing_ok=True)
        return [path for path in files if path.exists()]

    def _late(
        self,
        missing: list[Path],
        branch: Branch,
        keys: Keys,
        since: dict[bool, tuple[list[Path], float]],
    ) -> list[Path]:
        """Return the missing segments that no primary is sending."""
        tip, now, late = f"{branch.tip:08X}", time.monotonic(), []
        passed = self._newest if self._newest.startswith(tip) else ""
        for earlier, seconds in ((True, self._patience(keys)), (False, SKIPPED_SECONDS)):
            group = [p for p in missing if (p.name < tip if earlier else tip < p.name < passed)]
            before, changed = since.get(earlier, ([], now))
            changed = changed if before and {*before} <= {*group} else now
            self._since[earlier] = group, changed
            late += before if now - changed >= seconds else []
        return late

    def _patience(self, keys: Keys) -> float:
        members = keys.below("members/")
        if any(row.get("role") != "replica" for n, row in members.items() if n != keys.primary):
            return FORMER_SECONDS
        return ABSENT_SECONDS

    def _send(self, files: list[Path], keys: Keys) -> None:
        lease = {"ID": self.call("/lease/grant", {"TTL": LOCK_SECONDS})["ID"]}
        lock = {
            "key": keys.key("archiving"),
            "value": encoded(self.node.name),
            "lease": lease["ID"],
        }
        absent = Keys(keys.prefix, []).unchanged("archiving")
        try:
            taken = self.call("/kv/txn", {"compare": absent, "success": [{"request_put": lock}]})
            files = self._missing(files) if taken.get("succeeded") else []
            while files and self.call("/lease/keepalive", lease)["result"].get("TTL"):
                _push(files.pop(0))
        finally:
            self.call("/lease/revoke", lease)


def _own(files: Iterable[Path], branch: Branch) -> list[Path]:
    """Delete other branches' segments, whose names ours may reuse; return the rest."""
    found = []
    for path in files:
        began, start = path.name[25:].replace("_", "/"), branch.start(int(path.name[:8], 16))
        if start is not None and (not began or lsn(began) == start):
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


def _mark_last(branch: Branch) -> None:
    """Mark the last segment before a fork as ready, in case its padding never arrived."""
    wal = PGDATA / "pg_wal"
    for timeline, end in branch.ends.items():
        last = wal_index.name(timeline, end // SEGMENT_BYTES - 1)
        marked = any(wal.glob(f"archive_status/{last}.*"))
        if end % SEGMENT_BYTES == 0 and (wal / last).exists() and not marked:
            (wal / f"archive_status/{last}.ready").touch(0o640)
