"""The ledger of the writes that clients sent, and its comparison with the primary's rows.

Each client appends to its own file, on the operator's disk, in sequence order. The ledger is thus
read in primary key order without a sort, and memory stays flat however long the run.
"""

from __future__ import annotations

import shutil
import struct
import time
import uuid
from collections.abc import Iterator
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

# Outcome, client, sequence, seconds since 1970, IPv4 address of the server, timeline.
RECORD = struct.Struct("<BIQdII")
# Read and written by this many bytes at a time, a multiple of a record.
CHUNK = RECORD.size * 2048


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
