"""Identify this release of Citadelle by the version in pyproject.toml and the git commit."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache

from citadelle.base import commit, workspace


@dataclass(frozen=True)
class Release:
    """A version, and its commit where known."""

    version: str
    commit: str | None

    def __str__(self) -> str:
        return f"{self.version} ({commit.short(self.commit or 'commit inconnu')})"


@cache
def current() -> Release:
    """Return the release of the running program."""
    return Release(workspace.version(), commit.of(workspace.ROOT))


def as_json() -> dict[str, dict[str, str | None]]:
    """Return the entry that identifies this release in a JSON document."""
    return {"citadelle": {**vars(current())}}
