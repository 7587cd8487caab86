"""Name a stream of SQL, and report the progress of reading it."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable

from citadelle.base.numbers import count
from citadelle.clients.oneoff.jobs import MEBI

Report = Callable[[str], None]
Chunks = Generator[bytes, None, None]


def with_progress(sql: Iterable[bytes], report: Report) -> Chunks:
    """Yield chunks whose total size is unknown, and report how much has been read."""
    done = 0
    for chunk in sql:
        done += len(chunk)
        report(f"{count(done / MEBI)} Mio de SQL")
        yield chunk
