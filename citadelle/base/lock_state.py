"""Name the states in which a command holds a lock.

A lock's record has two lines: a French sentence that names the holder, then the state's value.
"""

from __future__ import annotations

from enum import StrEnum


class LockState(StrEnum):
    """What a holder lets other commands expect."""

    BUSY = "busy"
    # It is worth waiting for.
    BRIEF = "brief"
    # An urgent command takes its locks, even if its workstation no longer answers.
    IDLE = "idle"
    # An urgent command asks it to stop, and waits for its cleanup.
    INTERRUPTIBLE = "interruptible"

    @classmethod
    def read(cls, value: str) -> LockState:
        """Return the state that a record gives; a missing or unknown one means busy."""
        try:
            return cls(value)
        except ValueError:
            return cls.BUSY

    @property
    def note(self) -> str:
        """The end of the sentence that names the holder."""
        return _NOTES[self]


# A workstation of 1.6.0 takes the state from these words, so they must not change.
_NOTES = {
    LockState.BUSY: "",
    LockState.BRIEF: ", pour un instant",
    LockState.IDLE: ", en attente",
    LockState.INTERRUPTIBLE: ", interruptible",
}
