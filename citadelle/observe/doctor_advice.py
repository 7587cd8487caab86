"""What the rules of `invoke doctor` read, and what they return."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Any

Row = dict[str, Any]
# This maps the name of each query to its rows.
Facts = dict[str, list[Row]]

WAITING_SECONDS = 1


class Urgency(IntEnum):
    """How soon the operator should act."""

    NOW = 0
    SOON = 1
    LATER = 2


@dataclass(frozen=True)
class Advice:
    """An observation, its consequence and its remedy, all in French."""

    urgency: Urgency
    seen: str
    reason: str = ""
    remedy: str = ""


def full_pools(facts: Facts) -> set[str]:
    """Return the databases whose clients wait at a pooler."""
    return {row["base"] for row in facts["pools"] if int(row["maxwait"]) >= WAITING_SECONDS}
