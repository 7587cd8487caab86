"""Bound the number of pgBackRest's processes, and size the limits that must hold them.

Each container counts its own cores (docker/backup/process-max).
"""

from __future__ import annotations

from dataclasses import dataclass

from citadelle.model.settings.fields import Settings

# A container's limits always hold USUAL processes. Without a setting, each further one needs
# MEMORY_MB_EACH of PG_MEMORY_MB, up to MOST.
LEAST, USUAL, MOST, MEMORY_MB_EACH = 2, 8, 32, 1024


@dataclass(frozen=True)
class Bounds:
    """The fewest and the most processes of one pgBackRest command."""

    least: int
    most: int

    @property
    def extra(self) -> int:
        """How many processes there may be beyond the usual number."""
        return max(self.most - USUAL, 0)

    def scaled(self, usual_limit: int) -> int:
        """Return a limit of memory, processes or connections, in proportion to the processes."""
        return usual_limit * (USUAL + self.extra) // USUAL


def bounds(s: Settings) -> Bounds:
    """Return BACKUP_PROCESSES as both bounds, or those that the memory allows if it is 0."""
    if s.backup_processes:
        return Bounds(s.backup_processes, s.backup_processes)
    return Bounds(LEAST, min(max(s.pg_memory_mb // MEMORY_MB_EACH, USUAL), MOST))
