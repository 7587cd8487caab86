"""Describe drift: a value of the live cluster that someone changed outside Citadelle."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Any

REVERT = "invoke up --revert-drift"


class Effect(StrEnum):
    """What a drift does to access; the values appear in `invoke plan --json`."""

    CLOSES = "closes"
    WIDENS = "widens"
    NARROWS = "narrows"
    NONE = "none"


class Repair(StrEnum):
    """What undoes a drift; the values appear in `invoke plan --json`."""

    UP = "up"
    ON_REQUEST = "revert-drift"
    MANUAL = "manual"
    # The manual advises this change by hand, so it is only information.
    NEVER = "none"


KINDS = {"role": "rôle ", "database": "base ", "object": "", "haproxy": "", "pgbouncer": ""}
EFFECTS = {
    Effect.CLOSES: " ; ferme un accès",
    Effect.WIDENS: " ; élargit un accès",
    Effect.NARROWS: " ; restreint un accès",
    Effect.NONE: "",
}


@dataclass(frozen=True)
class Drift:
    """One changed value. All its texts but ``kind`` and ``undo`` are in French."""

    kind: str
    name: str
    attribute: str
    found: str
    declared: str
    effect: Effect
    repair: Repair = Repair.ON_REQUEST
    # The SQL or the console command that restores the declared value; for MANUAL, the advice.
    undo: str = ""
    # The line of databases.yml that would make the value found the declared one, if there is one.
    declare: str = ""

    @property
    def title(self) -> str:
        """The object and its attribute."""
        return f"{KINDS[self.kind]}{self.name}, {self.attribute}"

    def __str__(self) -> str:
        return f"{self.title} : {self.found} (déclaré : {self.declared}){EFFECTS[self.effect]}"

    @property
    def remedy(self) -> str:
        """The ways on: undo the change, or declare it."""
        if self.repair is Repair.UP:
            return "« invoke up » le répare"
        if self.repair is Repair.NEVER:
            return "réglage donné à la main : il reste"
        undo = self.undo if self.repair is Repair.MANUAL else f"« {REVERT} » l'annule"
        if self.declare:
            return f"{undo} ; pour le garder, dans databases.yml : {self.declare}"
        return f"{undo} ; databases.yml ne peut pas le déclarer"

    def as_json(self) -> dict[str, Any]:
        """Return the stable interface documented in docs/scripts.md."""
        keys = ("kind", "name", "attribute", "found", "declared", "effect", "repair")
        return {key: getattr(self, key) for key in keys} | {"declare": self.declare or None}
