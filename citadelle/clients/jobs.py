"""Long work in a container, which goes on without the operator and reports in lines of JSON.

A line has ``phase``, ``at``, and bytes ``done`` of ``total``; the last one has ``error``.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from citadelle.base.numbers import count, duration
from citadelle.clients import engine

Row = dict[str, Any]
MEBI = 2**20


@contextmanager
def reports(command: Sequence[str]) -> Iterator[Iterator[Row]]:
    """Yield the lines that a command prints; leaving ends that command, not the work."""
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as client:
        try:
            yield (json.loads(line) for line in client.stdout or () if line.endswith("}\n"))
        finally:
            client.kill()


def logged(container: str, *, follow: bool = False) -> AbstractContextManager[Iterator[Row]]:
    """Yield those of a container's log."""
    return reports(engine.containers.log_command(container, follow=follow))


def watch(rows: Iterable[Row], tell: Callable[[str], None], until: str = "") -> Row:
    """Show progress up to the last line, or the first of a phase; empty if the work was cut off."""
    first: Row = {}
    for row in rows:
        if "error" in row or row.get("phase") == until:
            return row
        if row.get("phase") == "queued":
            tell("attend la fin de celle qui est en cours")
        elif row.get("total"):
            if not first or row["done"] < first["done"]:
                first = row
            tell(
                shown(
                    row["done"], row["total"], row["done"] - first["done"], row["at"] - first["at"]
                )
            )
    return {}


def shown(done: int, total: int, recent: int, seconds: float) -> str:
    """Return bytes done, and the time left at the pace of ``recent`` bytes in ``seconds``."""
    left = f", encore {duration(max(total - done, 0) * seconds / recent)}" if recent else ""
    return f"{count(done / MEBI)} sur {count(total / MEBI)} Mio{left}"
