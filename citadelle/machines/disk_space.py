"""Measure the file system that holds a path on a machine. This needs no image and no privilege."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.clients import ssh
from citadelle.model.topology.inventory import Machine

SECONDS = 20
# The account's login shell may print something first, and a mount point may contain spaces.
ROW = re.compile(r"^ *(\d+) +(\d+) +(/.*)$", re.MULTILINE)


@dataclass(frozen=True)
class Space:
    """A file system. Its size leaves out the blocks that are reserved for root."""

    mount_point: str
    size_mb: int
    free_mb: int
    # The path that was measured is the mount point itself.
    mounted: bool


def measure(machine: Machine, path: str) -> Space:
    """Return the file system of a path; raise CitadelleError if it cannot be measured."""
    quoted = shlex.quote(path)
    # If df fails, its row is missing, and the message below says what to do.
    command = f"realpath -m -- {quoted}; df --output=used,avail,target -k -- {quoted} || true"
    output = ssh.run(machine, command, seconds=SECONDS)
    if not (row := ROW.search(output)):
        raise CitadelleError(
            f"{path} ({machine.name}) est absent ou illisible : montez ce disque (« df {path} »)."
        )
    used = int(row[1])
    free = int(row[2])
    return Space(row[3], (used + free) >> 10, free >> 10, row[3] in output.splitlines())
