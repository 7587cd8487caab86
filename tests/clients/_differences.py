"""Load differences.yml, the reviewed list of differences from plain PostgreSQL."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import yaml

FILE = Path(__file__).with_name("differences.yml")


@dataclass(frozen=True)
class Difference:
    """One of them: what comes out of a piece of work, by driver.

    ``told`` is its sentence in docs/connexion.md.
    """

    entrance: str
    work: str
    reason: str
    told: str
    got: dict[str, str]
    # Where session state is refused, that error comes instead.
    refused: bool = False


def known() -> list[Difference]:
    """Return them all."""
    return [Difference(**row) for row in yaml.safe_load(FILE.read_text(encoding="utf-8"))]


def expected(entrance: str, driver: str, *, refuses: bool) -> dict[str, str]:
    """Return what comes out of a driver's work at an entrance, where plain PostgreSQL says else."""
    rows = (row for row in known() if row.entrance == entrance and driver in row.got)
    return {row.work: "0A000" if refuses and row.refused else row.got[driver] for row in rows}
