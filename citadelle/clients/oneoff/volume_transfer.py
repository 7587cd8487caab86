"""Copy a volume to another machine, through the workstation, and verify the copy there.

A pass may run while the source is in use. The next pass only sends what has changed since, so a
node stops for a short time whatever the size of its data. Files that an interrupted command has
sent are verified instead of being sent again.
"""

from __future__ import annotations

import json
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Confined
from citadelle.clients.oneoff.disk_volumes import MOUNT_POINT, PROGRAM, SECONDS, Store

# Progress is reported after each batch of files.
BATCH_BYTES, BATCH_FILES = 1 << 30, 20_000
TAR = ("--numeric-owner", f"--directory={MOUNT_POINT}", "--file=-")
CREATE = ("--create", *TAR, "--no-recursion", "--ignore-failed-read", "--null", "--files-from=-")
EXTRACT = ("--extract", *TAR, "--same-permissions", "--warning=no-timestamp")
# With this exit code, tar has met a file that changed while it was read.
FILE_CHANGED = 1


class Entry(NamedTuple):
    """A file, a folder or a link, as docker/postgres/disks.py lists it."""

    # A copy has the same description: mode, owner, size and date, or the target of a link.
    description: list[Any]
    is_file: bool
    size: int
    # This is the ctime, which any write changes.
    changed: int


@dataclass
class Transfer:
    """The copy of one volume to a volume of another store, or of the same one."""

    source: Store
    volume: str
    target: Store
    copy: str
    _verified: dict[str, Entry] = field(default_factory=dict)

    @property
    def _reader(self) -> Confined:
        return self.source.mounting(self.volume, read_only=True)

    @property
    def _writer(self) -> Confined:
        return self.target.mounting(self.copy, read_only=False)

    def catch_up(self, report: Callable[[str], None]) -> None:
        """Send and verify what the copy lacks; files that change meanwhile are left for later."""
        wanted = _listing(self._reader)
        present = _listing(self._writer)
        outdated = {name for name in present if self._is_outdated(name, wanted, present)}
        _ask(self._writer, "remove", sorted(outdated))
        kept = present.keys() - outdated
        self._send([name for name, entry in wanted.items() if not entry.is_file])
        files = {
            name: entry
            for name, entry in wanted.items()
            if entry.is_file and (name not in kept or name not in self._verified)
        }
        total = sum(entry.size for entry in files.values())
        done, started = 0, time.monotonic()
        for batch in _batches(files):
            self._send([name for name in batch if name not in kept])
            self._verify({name: files[name] for name in batch})
            done += sum(files[name].size for name in batch)
            report(jobs.format_progress(done, total, done, time.monotonic() - started))

    def finish(self, report: Callable[[str], None]) -> None:
        """Make the copy of an unused source exact, or raise CitadelleError."""
        self.catch_up(report)
        wanted = _listing(self._reader)
        present = _listing(self._writer)
        for name in sorted(wanted.keys() | present.keys()):
            is_same = name in present and not self._is_outdated(name, wanted, present)
            if not is_same or (wanted[name].is_file and name not in self._verified):
                raise CitadelleError(
                    f"La copie de {self.volume} sur {self.target.machine.name} diffère de "
                    f"l'original ({printable(name)}) : vérifiez les deux disques, puis relancez."
                )

    def _is_outdated(self, name: str, wanted: dict[str, Entry], present: dict[str, Entry]) -> bool:
        if name not in wanted:
            return True
        original, copy = wanted[name], present[name]
        if original.is_file and self._verified.get(name, original) != original:
            return True
        # tar mends the mode and the owner of a folder, which keeps its files.
        return original.description != copy.description and (original.is_file or copy.is_file)

    def _send(self, names: Sequence[str]) -> None:
        if not names:
            return
        with tempfile.TemporaryFile() as listed, tempfile.TemporaryFile() as errors:
            listed.writelines(f"./{name}\0".encode(errors="surrogateescape") for name in names)
            listed.seek(0)
            read = self._reader.stream_command("tar", *CREATE)
            write = self._writer.command("tar", *EXTRACT, stdin=True)
            with call_log.Process[bytes](
                read, stdin=listed, stdout=subprocess.PIPE, stderr=errors
            ) as tar:
                written = subprocess.run(write, stdin=tar.stdout, stderr=errors, check=False)
            if written.returncode or tar.returncode not in (0, FILE_CHANGED):
                errors.seek(0)
                reason = printable(errors.readline().decode(errors="replace").strip())
                raise CitadelleError(
                    f"Copie de {self.volume} vers {self.target.machine.name} interrompue "
                    f"({reason}). La même commande la reprend."
                )

    def _verify(self, files: dict[str, Entry]) -> None:
        """Compare the files' checksums on both disks, and remove the copies that differ."""
        with ThreadPoolExecutor(1) as pool:
            reading = pool.submit(_ask, self._reader, "digest", [*files])
            copies = _ask(self._writer, "digest", [*files])
        originals, different = reading.result(), []
        for name, entry in files.items():
            if name in originals and originals[name] == copies.get(name):
                self._verified[name] = entry
            else:
                self._verified.pop(name, None)
                different.append(name)
        _ask(self._writer, "remove", different)


def _batches(files: dict[str, Entry]) -> Iterator[list[str]]:
    batch: list[str] = []
    size = 0
    for name, entry in files.items():
        batch.append(name)
        size += entry.size
        if size >= BATCH_BYTES or len(batch) >= BATCH_FILES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _listing(container: Confined) -> dict[str, Entry]:
    return {name: Entry(*row) for name, row in _ask(container, "list", ["."]).items()}


def _ask(container: Confined, order: str, names: Sequence[str]) -> dict[str, Any]:
    """Have docker/postgres/disks.py work on these names, and return its result for each."""
    if not names:
        return {}
    argv = ("python3", "-Ic", jobs.program_text(PROGRAM), order, MOUNT_POINT, MOUNT_POINT)
    answer = json.loads(container.run(*argv, stdin=json.dumps(names).encode(), seconds=SECONDS))
    if answer["error"]:
        raise CitadelleError(f"Disque illisible ou plein : {printable(answer['error'])}")
    return dict(answer["files"])
