"""What a plan is made of: data, which `plan.py` writes and `executor.py` carries out."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any


class Kind(StrEnum):
    """What is done; the values are those of `invoke plan --json`."""

    BUILD = "build"
    # Every changed container at once: old and new ones could not work together.
    REPLACE_ALL = "replace_all"
    START = "start"
    ADD = "add"
    REMOVE = "remove"
    DELIVER = "deliver"
    SQL = "sql"
    CONFIGURE = "configure"
    RELOAD = "reload"
    RESTART = "restart"
    REPLACE = "replace"
    SWITCHOVER = "switchover"
    # In place: a parameter that the standbys must match can only go down on the primary first.
    RESTART_PRIMARY = "restart_primary"
    # For a machine's maintenance: a remote standby may be synchronous; a node stops; starts again.
    SYNCHRONOUS = "synchronous"
    STOP = "stop"
    RESUME = "resume"


@dataclass(frozen=True)
class Change:
    """One value, before and after; never a secret's."""

    name: str
    old: str
    new: str

    def __str__(self) -> str:
        return f"{self.name} : {self.old or '(vide)'} → {self.new or '(vide)'}"


@dataclass(frozen=True)
class Action:
    """One step; ``reason`` and ``effect`` (on clients) are French.

    ``outage`` says that applications lose the service, and not only a connection.
    """

    kind: Kind
    target: str
    reason: str
    effect: str = "rien"
    changes: tuple[Change, ...] = ()
    containers: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    outage: bool = False

    def as_json(self) -> dict[str, Any]:
        """Return the stable interface documented in docs/changements.md."""
        return asdict(self)
