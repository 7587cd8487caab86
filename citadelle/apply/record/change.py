"""A changed value, as a plan shows it and as the history stores it."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Change:
    """A value before and after a change; it never holds a secret."""

    name: str
    old: str
    new: str

    def __str__(self) -> str:
        return f"{self.name} : {self.old or '(vide)'} → {self.new or '(vide)'}"
