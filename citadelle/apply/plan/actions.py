"""The actions of a plan: plain data that `diff.py` produces and `executor.py` carries out."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any

from citadelle.apply.record.change import Change

NO_EFFECT = "rien"


class Kind(StrEnum):
    """The kind of an action; the values appear in `invoke plan --json`."""

    BUILD = "build"
    # Replace every changed container at once, because old and new ones are incompatible.
    REPLACE_ALL = "replace_all"
    START = "start"
    ADD = "add"
    # Take a node off a server that machines.yml no longer gives it.
    MOVE = "move"
    REMOVE = "remove"
    DELIVER = "deliver"
    SQL = "sql"
    CONFIGURE = "configure"
    RELOAD = "reload"
    RESTART = "restart"
    REPLACE = "replace"
    SWITCHOVER = "switchover"
    # Restart in place: a parameter that standbys must match has to be lowered on the primary first.
    RESTART_PRIMARY = "restart_primary"
    # Rebuild the text indexes that a new image sorts differently.
    REINDEX = "reindex"
    # For a machine's maintenance: let a remote standby be synchronous, stop a node, start it again.
    SYNCHRONOUS = "synchronous"
    STOP = "stop"
    RESUME = "resume"


@dataclass(frozen=True)
class Action:
    """One step of a plan; ``reason`` and ``effect`` (on clients) are in French.

    ``outage`` means that applications lose the service, and not just a connection.
    """

    kind: Kind
    target: str
    reason: str
    effect: str
    changes: tuple[Change, ...] = ()
    containers: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    outage: bool = False
    # These accounts lose an access or a right.
    restricts: tuple[str, ...] = ()

    @property
    def needs_consent(self) -> bool:
        """Whether applications may stay shut out, so that even a script must accept it."""
        return self.kind is Kind.REINDEX or bool(self.restricts)

    def as_json(self) -> dict[str, Any]:
        """Return the stable interface documented in docs/scripts.md."""
        return asdict(self)
