"""The ledger of the writes that clients sent, and its comparison with the primary's rows.

Each client appends to its own file, on the operator's disk, in sequence order. The ledger is thus
read in primary key order without a sort, and memory stays flat however long the run.
"""

from __future__ import annotations

import shutil
import struct
import time
import uuid
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

# Only this many keys are kept as examples; all are counted.
EXAMPLES = 20

Key = tuple[int, int]

# Outcome, client, sequence, seconds since 1970, IPv4 address of the server, timeline.
RECORD = struct.Struct("<BIQdII")
# Read and written by this many bytes at a time, a multiple of a record.
CHUNK = RECORD.size * 2048


@dataclass(frozen=True)
class Writer:
    """Acknowledged writes of one server on one timeline; times are seconds since 1970."""

    server: int
    timeline: int
    count: int
    first_at: float
    last_at: float


@dataclass(frozen=True)
class Verdict:
    """The result of the comparison; ``problem`` says why it could not be made.

    A write is lost when it was acknowledged and is missing. It is a phantom when it is present but
    was never sent, or was refused. It is in doubt when it got no answer; it may then be present or
    not.
    """

    kept: int = 0
    lost: int = 0
    phantom: int = 0
    refused: int = 0
    doubt_present: int = 0
    doubt_absent: int = 0
    lost_first_at: float | None = None  # acknowledged then, in seconds since 1970
    lost_last_at: float | None = None
    lost_examples: tuple[Key, ...] = ()
    phantom_examples: tuple[Key, ...] = ()
    writers: tuple[Writer, ...] = ()
    problem: str = ""

    @property
    def doubt(self) -> int:
        """Writes sent without an answer."""
        return self.doubt_present + self.doubt_absent

    @property
    def clean(self) -> bool:
        """Whether the comparison was made, and found no lost write and no phantom."""
        return not (self.lost or self.phantom or self.problem)


@dataclass
class _Tally:
    counts: dict[str, int] = field(default_factory=dict)
    examples: dict[str, list[Key]] = field(default_factory=dict)
    writers: dict[Key, list[float]] = field(default_factory=dict)  # count, first, last
    lost_at: list[float] = field(default_factory=list)  # first, last

    def judge(self, entry: Entry, present: bool) -> None:
        """Count one write that was sent."""
        key = (entry.client, entry.sequence)
        if entry.outcome == WriteOutcome.ACKNOWLEDGED:
            self._credit(entry)
            self.count("kept" if present else "lost", key)
            if not present:
                times = [*self.lost_at, entry.at]
                self.lost_at = [min(times), max(times)]
        elif entry.outcome == WriteOutcome.DOUBT:
            self.count("doubt_present" if present else "doubt_absent", key)
        else:
            self.count("phantom" if present else "refused", key)

    def count(self, verdict: str, key: Key) -> None:
        """Count one row, and keep the keys of the first ones as examples."""
        self.counts[verdict] = self.counts.get(verdict, 0) + 1
        examples = self.examples.setdefault(verdict, [])
        if len(examples) < EXAMPLES:
            examples.append(key)

    def verdict(self) -> Verdict:
        """Return what was counted."""
        found = [Writer(*key, int(n), *times) for key, (n, *times) in self.writers.items()]
        return Verdict(
            **self.counts,  # type: ignore[arg-type]  # the names of its fields of type int
            lost_first_at=self.lost_at[0] if self.lost_at else None,
            lost_last_at=self.lost_at[1] if self.lost_at else None,
            lost_examples=tuple(self.examples.get("lost", ())),
            phantom_examples=tuple(self.examples.get("phantom", ())),
            writers=tuple(sorted(found, key=lambda writer: writer.first_at)),
        )

    def _credit(self, entry: Entry) -> None:
        known = self.writers.setdefault((entry.server, entry.timeline), [0, entry.at, entry.at])
        known[0] += 1
        known[1] = min(known[1], entry.at)
        known[2] = max(known[2], entry.at)


def compare(sent: Iterable[Entry], present: Iterable[Key]) -> Verdict:
    """Merge the ledger with the table's keys, both sorted by client and then by sequence."""
    tally = _Tally()
    rows = iter(present)
    row = next(rows, None)
    for entry in sent:
        key = (entry.client, entry.sequence)
        while row is not None and row < key:
            tally.count("phantom", row)
            row = next(rows, None)
        here = row == key
        tally.judge(entry, here)
        if here:
            row = next(rows, None)
    while row is not None:
        tally.count("phantom", row)
        row = next(rows, None)
    return tally.verdict()


class WriteOutcome(IntEnum):
    """How a write ended, as the application saw it."""

    ACKNOWLEDGED = 1
    REFUSED = 2  # an error that says that nothing was written
    DOUBT = 3  # no answer, or one that leaves both possible


class Entry(NamedTuple):
    """One write that was sent; ``server`` (IPv4 as a number) and ``timeline`` are 0 if unknown."""

    outcome: int
    client: int
    sequence: int
    at: float
    server: int = 0
    timeline: int = 0


class LedgerFile:
    """The ledger file of one client, which is append-only and buffered."""

    def __init__(self, path: Path, client: int) -> None:
        self.client = client
        self.sent = 0
        self._file = path.open("xb", buffering=CHUNK)

    def append(
        self, outcome: WriteOutcome, sequence: int, server: int = 0, timeline: int = 0
    ) -> None:
        """Record how one write ended, now."""
        at = time.time()
        self.sent = sequence
        self._file.write(RECORD.pack(outcome, self.client, sequence, at, server, timeline))

    def flush(self) -> None:
        """Flush the buffer, unless the file is closed."""
        if not self._file.closed:
            self._file.flush()

    def close(self) -> None:
        """Flush and close the file."""
        self._file.close()


class Ledger:
    """The files of one run, in a directory that this class creates for it."""

    def __init__(self, directory: Path, clients: int) -> None:
        self.run = uuid.uuid4()
        self.directory = directory / str(self.run)
        self.directory.mkdir(parents=True)
        self.books = [LedgerFile(self._path(client), client) for client in range(clients)]

    def flush(self) -> None:
        """Flush every file."""
        for book in self.books:
            book.flush()

    def close(self) -> None:
        """Flush and close every file."""
        for book in self.books:
            book.close()

    def sent(self) -> dict[int, int]:
        """Return the last sequence of each client; 0 when it sent nothing."""
        return {book.client: book.sent for book in self.books}

    def entries(self) -> Iterator[Entry]:
        """Yield every write that was sent, by client then sequence; flush or close first."""
        for book in self.books:
            with self._path(book.client).open("rb") as file:
                while chunk := file.read(CHUNK):
                    yield from map(Entry._make, RECORD.iter_unpack(chunk))

    def remove(self) -> None:
        """Delete the files."""
        shutil.rmtree(self.directory)

    def _path(self, client: int) -> Path:
        return self.directory / f"{client:05}.bin"
