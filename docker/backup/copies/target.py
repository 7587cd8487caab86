"""Write to an off-site copy, so that no file is seen unfinished and none is erased at once.

A versioned S3 bucket does both by itself. On SFTP, two folders beside the copy's do it.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from backup.copies import rclone
from backup.repository import clocks, copy_reports
from backup.repository.contents import MADE
from backup.repository.retention import DAY_SECONDS

# On SFTP, folders with these suffixes hold unfinished uploads, and deleted or replaced files.
INCOMING, DELETED = ".en-cours", ".supprimes"
# S3 takes a file in this many parts at most, so rclone's parts grow with the file.
MOST_PARTS = 10_000
# The parts that one rclone holds in memory stay within this size, unless a single one exceeds it.
PARTS_BYTES = 192 * 2**20
# These are rclone's defaults: the files sent together, and the parts of each one.
TRANSFERS, PARTS_PER_FILE = 4, 4


def own_folder() -> str:
    """Return this repository's folder in the copy; a repository that is made anew has another."""
    return rclone.REMOTE + rclone.stamp(float(MADE.read_text()))


def memory_options(largest_file: int) -> list[str]:
    """Return the options that keep an upload to S3 within the container's memory."""
    part_bytes = largest_file // MOST_PARTS + 1
    parts = max(PARTS_BYTES // part_bytes, 1)
    parts_per_file = min(parts, PARTS_PER_FILE)
    transfers = min(parts // parts_per_file, TRANSFERS)
    # Go lets its heap double between two collections, so the parts are kept outside it.
    return [
        f"--transfers={transfers}",
        f"--s3-upload-concurrency={parts_per_file}",
        "--s3-memory-pool-use-mmap",
    ]


def _sizes(source: Path, names: Collection[str]) -> dict[str, int]:
    """Return the sizes of those files that have not expired since they were listed."""
    found = {}
    for name in names:
        with contextlib.suppress(FileNotFoundError):
            found[name] = (source / name).stat().st_size
    return found


@dataclass(frozen=True)
class Target:
    """The folder of a copy, as one of the workers of mirror.py writes to it."""

    kind: str
    folder: str
    worker: str

    def add(self, source: Path, names: Collection[str]) -> None:
        """Send new files. One that the copy already has is left as it is."""
        self._send(source, names, "--ignore-existing")

    def overwrite(self, source: Path, names: Collection[str]) -> None:
        """Send files that the caller has verified, whatever the copy has under their names."""
        self._send(source, names, "--ignore-times")

    def _send(self, source: Path, names: Collection[str], existing: str) -> None:
        sizes = _sizes(source, names)
        if not sizes:
            return
        upload = ("copy", "--skip-links", *memory_options(max(sizes.values())), str(source))
        if self.kind == "s3":
            rclone.run_on(sizes, *upload, self.folder, existing)
            return
        incoming = f"{self.folder}{INCOMING}/{self.worker}"
        rclone.run_on(sizes, *upload, incoming)
        # An interrupted upload may have left the beginning of a file that has expired since.
        sent = _sizes(source, names)
        aside = f"--backup-dir={self._aside()}"
        rclone.run_on(sent, "move", existing, aside, incoming, self.folder)

    def remove(self, names: Collection[str]) -> None:
        """Take files out of the copy; `backup.fetch --at` still finds them for a time."""
        if self.kind == "s3":
            rclone.run_on(names, "delete", self.folder)
        else:
            rclone.run_on(names, "move", self.folder, self._aside())

    def _aside(self) -> str:
        return f"{self.folder}{DELETED}/{rclone.stamp(time.time())}"

    def purge_incoming(self, *more: str) -> None:
        """Erase what is left of this worker's uploads, and these other folders of uploads."""
        if self.kind == "sftp":
            for name in rclone.folders(self.folder + INCOMING):
                if name in (self.worker, *more):
                    rclone.run("purge", f"{self.folder}{INCOMING}/{name}")

    def purge_deleted(self, keep_days: int) -> None:
        """Erase the files that left the copy ``keep_days`` ago, by their date and by the count."""
        if self.kind != "sftp":
            return
        names = rclone.dated_folders(self.folder + DELETED)
        dates = {name: rclone.moment_of(name) for name in names}
        ages = clocks.ages(copy_reports.COPIES / "deleted-ages.json", dates)
        seconds = keep_days * DAY_SECONDS
        for name, date in dates.items():
            if date < time.time() - seconds and ages[name] >= seconds:
                rclone.run("purge", f"{self.folder}{DELETED}/{name}")
