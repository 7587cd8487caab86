"""Until when the images of a running cluster were surely Debian's latest."""

from __future__ import annotations

import functools
import json
from collections.abc import Iterable
from datetime import UTC, date, datetime

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine


def today() -> date:
    """Return the date that everything here is counted in."""
    return datetime.now(UTC).date()


def confirm(home: Home, images: Iterable[str]) -> None:
    """Remember that Debian has nothing newer today than these images, named by identifier."""
    found = {"date": str(today()), "images": sorted(images)}
    files.replace(home.debian, json.dumps(found, indent=1).encode())


def remember(home: Home, images: Iterable[str]) -> None:
    """Note the day of each image's packages: an identifier always names the same layers."""
    days = {image: str(day) for image, day in _days(home, images).items() if day}
    files.replace(home.image_days, json.dumps(days, indent=1, sort_keys=True).encode())


def _days(home: Home, images: Iterable[str]) -> dict[str, date | None]:
    noted = json.loads(home.image_days.read_bytes()) if home.image_days.is_file() else {}
    return {one: date.fromisoformat(noted[one]) if one in noted else _made(one) for one in images}


def as_of(home: Home, images: set[str]) -> date | None:
    """Return the day up to which all these images hold Debian's corrections; None if unknown.

    That of their packages, or of a later `update --check` that found nothing.
    """
    made = [*_days(home, images).values()]
    if not made or None in made:
        return None
    oldest = min(day for day in made if day)
    confirmed = json.loads(home.debian.read_bytes()) if home.debian.is_file() else {"images": []}
    if not images <= set(confirmed["images"]):
        return oldest
    return max(oldest, date.fromisoformat(confirmed["date"]))


@functools.cache
def _made(image: str) -> date | None:
    """Return the day of an image's oldest layer made by apt: the builder may have reused it."""
    try:
        layers = engine.images.history(image)
    except CitadelleError:  # removed while its container runs on
        return None
    days = [one.created for one in layers if "apt-get update" in one.command]
    return min(days).date() if days else None
