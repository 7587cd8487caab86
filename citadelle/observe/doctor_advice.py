"""What the rules of `invoke doctor` read."""

from __future__ import annotations

from typing import Any

from citadelle.shared import thresholds

Row = dict[str, Any]
# This maps the name of each query to its rows.
Facts = dict[str, list[Row]]


def waiting_pools(facts: Facts) -> list[Row]:
    """Return the pools whose clients wait."""
    seconds = thresholds.POOL_WAIT_SECONDS.warning
    return [row for row in facts["pools"] if int(row["maxwait"]) >= seconds]


def full_pools(facts: Facts) -> set[str]:
    """Return the databases whose clients wait at a pooler."""
    return {row["base"] for row in waiting_pools(facts)}
