"""Load differences.yml, the reviewed list of differences from plain PostgreSQL."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import yaml

FILE = Path(__file__).with_name("differences.yml")


@dataclass(frozen=True)
class Difference:
    """A workload step whose result differs from plain PostgreSQL's.

    ``got`` gives the result for each driver, and ``told`` the sentence of the manual.
    """

    entrance: str
    work: str
    reason: str
    told: str
    got: dict[str, str]
    # If true, the result is SQLSTATE 0A000, because the pooler refuses session state.
    refused: bool = False


def known() -> list[Difference]:
    """Return all the documented differences."""
    return [Difference(**row) for row in yaml.safe_load(FILE.read_text(encoding="utf-8"))]


def expected(entrance: str, driver: str) -> dict[str, str]:
    """Return a driver's results at an endpoint, for the steps that are known to differ."""
    rows = (row for row in known() if row.entrance == entrance and driver in row.got)
    return {row.work: "0A000" if row.refused else row.got[driver] for row in rows}
