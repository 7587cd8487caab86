"""Check how recent the images' Debian packages are, and whether their versions were tested."""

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
    """Return the current date in UTC, in which all package dates are counted."""
    return datetime.now(UTC).date()


def confirm_up_to_date(home: Home, images: Iterable[str]) -> None:
    """Record that Debian has no newer packages today for these image IDs."""
    found = {"date": str(today()), "images": sorted(images)}
    files.replace(home.debian, json.dumps(found, indent=1).encode())


def cache_dates(home: Home, images: Iterable[str]) -> None:
    """Cache the date of each image's packages; an image ID always names the same layers."""
    days = {image: str(day) for image, day in _package_dates(home, images).items() if day}
    files.replace(home.image_days, json.dumps(days, indent=1, sort_keys=True).encode())


def _package_dates(home: Home, images: Iterable[str]) -> dict[str, date | None]:
    noted = json.loads(home.image_days.read_bytes()) if home.image_days.is_file() else {}
    return {one: date.fromisoformat(noted[one]) if one in noted else _made(one) for one in images}


def as_of(home: Home, images: set[str]) -> date | None:
    """Return the date up to which all these images have Debian's fixes, or None if unknown.

    It is the date of their packages, or of a later `update --check` that found nothing newer.
    """
    made = [*_package_dates(home, images).values()]
    if not made or None in made:
        return None
    oldest = min(day for day in made if day)
    confirmed = json.loads(home.debian.read_bytes()) if home.debian.is_file() else {"images": []}
    if not images <= set(confirmed["images"]):
        return oldest
    return max(oldest, date.fromisoformat(confirmed["date"]))


@functools.cache
def _made(image: str) -> date | None:
    """Return the date of an image's oldest apt layer, which may come from the build cache."""
    try:
        layers = engine.images.history(image)
    except CitadelleError:  # the image was removed while its container still runs
        return None
    days = [one.created for one in layers if "apt-get update" in one.command]
    return min(days).date() if days else None
