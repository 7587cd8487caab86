"""Launch the programs of docker/ and follow long jobs, which continue without the operator.

A job prints JSON lines with ``phase``, ``at``, ``done`` and ``total``. The last has ``error``.
"""

from __future__ import annotations

import importlib
import json
import re
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from citadelle.base import call_log
from citadelle.base.numbers import count, duration
from citadelle.base.workspace import ROOT
from citadelle.clients import engine

Row = dict[str, Any]
MEBI = 2**20

PROGRAMS_FOLDER = "/usr/local/lib/citadelle"
SHARED_IMPORT = re.compile(r"^from (citadelle\.shared\.\w+) import (.+)$", re.MULTILINE)


@contextmanager
def reports(command: Sequence[str]) -> Iterator[Iterator[Row]]:
    """Yield the JSON lines that a command prints. On exit, kill the command but not the job."""
    with call_log.Process[str](
        command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, encoding="utf-8"
    ) as client:
        try:
            yield (json.loads(line) for line in client.stdout or () if line.endswith("}\n"))
        finally:
            client.kill()


def log_reports(container: str, *, follow: bool = False) -> AbstractContextManager[Iterator[Row]]:
    """Yield the JSON lines of a container's log."""
    return reports(engine.containers.log_command(container, follow=follow))


def watch(rows: Iterable[Row], report: Callable[[str], None], until: str = "") -> Row:
    """Report progress, then return the final line or the first of ``until``; {} if cut off."""
    first: Row = {}
    for row in rows:
        if "error" in row or row.get("phase") == until:
            return row
        if row.get("phase") == "queued":
            report("attend la fin de celle qui est en cours")
        elif row.get("total"):
            if not first or row["done"] < first["done"]:
                first = row
            report(
                format_progress(
                    row["done"], row["total"], row["done"] - first["done"], row["at"] - first["at"]
                )
            )
    return {}


def format_progress(done: int, total: int, recent: int, seconds: float) -> str:
    """Format the bytes done, and the time left at a rate of ``recent`` bytes per ``seconds``."""
    left = f", encore {duration(max(total - done, 0) * seconds / recent)}" if recent else ""
    return f"{count(done / MEBI)} sur {count(total / MEBI)} Mio{left}"


def program_command(path: str) -> tuple[str, ...]:
    """Return the command that runs docker/``path`` in its image."""
    return "/usr/bin/python3", f"{PROGRAMS_FOLDER}/{path}"


def program_text(path: str) -> str:
    """Return the text of docker/``path`` for ``python3 -c``, with its shared constants written in.

    The image that runs it may be of the previous release, or lack those modules.
    """
    return SHARED_IMPORT.sub(_assignments, (ROOT / "docker" / path).read_text(encoding="utf-8"))


def _assignments(statement: re.Match[str]) -> str:
    """Return one line that gives the names of an import statement their values."""
    module = importlib.import_module(statement[1])
    return "; ".join(f"{name} = {getattr(module, name)!r}" for name in statement[2].split(", "))
