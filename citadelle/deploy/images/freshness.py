"""Check how recent the images' Debian packages are, and whether their versions were tested."""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Iterable
from datetime import UTC, date, datetime

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import indexes
from citadelle.deploy.images.indexes import Index
from citadelle.deploy.images.packages import Package
from citadelle.model.settings import Settings

# These packages follow Debian testing or PGDG, so they change even when Citadelle does not. Each
# has its usual name, its oldest accepted version and the last series that was tested.
TESTED_RANGES = {
    "etcd-server": ("etcd", images.ETCD_MINIMUM, "3.5"),
    "pgbouncer": ("PgBouncer", images.PGBOUNCER_MINIMUM, "1.26"),
    "pgbackrest": ("pgBackRest", images.PGBACKREST_MINIMUM, "2.60"),
}
UNTESTED_ADVICE = (
    "Prenez une version de Citadelle qui l'a testé (« git pull », pip ou bundle), ou éprouvez-le "
    "hors production, dans un clone : « ./bootstrap nox -s verify -- --complet ». "
    "DEBIAN_TESTING_MIRROR ramène Debian testing aux versions testées (docs/mises-a-jour.md)."
)


def today() -> date:
    """Return the current date in UTC, in which all package dates are counted."""
    return datetime.now(UTC).date()


def confirm_up_to_date(home: Home, images: Iterable[str], seen: Iterable[Index] = ()) -> None:
    """Record that these indexes have no newer packages today for these image IDs."""
    found = {"date": str(today()), "images": sorted(images), "indexes": indexes.dump(seen)}
    files.replace(home.debian, json.dumps(found, indent=1).encode())


def cache_dates(home: Home, images: Iterable[str]) -> None:
    """Cache the date of each image's packages; an image ID always names the same layers."""
    days = {image: str(day) for image, day in _package_dates(home, images).items() if day}
    days |= {f"{image} {indexes.TESTING}": _built_testing(home, image) for image in days}
    files.replace(home.image_days, json.dumps(days, indent=1, sort_keys=True).encode())


def _cached(home: Home) -> dict[str, str]:
    return dict(json.loads(home.image_days.read_bytes())) if home.image_days.is_file() else {}


def _built_testing(home: Home, image: str) -> str:
    noted = _cached(home).get(f"{image} {indexes.TESTING}")
    return _expired_testing(built_from(image)) if noted is None else noted


def _expired_testing(seen: Iterable[Index]) -> str:
    """Return the day of Debian testing's index if it had expired, and else an empty text."""
    days = (str(one.date.date()) for one in seen if one.expired and one.suite == indexes.TESTING)
    return min(days, default="")


def _package_dates(home: Home, images: Iterable[str]) -> dict[str, date | None]:
    noted = _cached(home)
    return {one: date.fromisoformat(noted[one]) if one in noted else _fixed(one) for one in images}


def _fixed(image: str) -> date | None:
    made = _made(image)
    return _at_most(made, built_from(image)) if made else None


def _at_most(day: date, seen: Iterable[Index]) -> date:
    """Return the day, or the date of an expired index that should have brought security fixes."""
    late = (one for one in seen if one.expired and not one.suite.startswith(indexes.TESTING))
    return min([day, *(one.date.date() for one in late)])


def _confirmed(home: Home, images: set[str]) -> tuple[date, list[Index]] | None:
    """Return the day and the indexes of the last check that found nothing newer for the images."""
    found = json.loads(home.debian.read_bytes()) if home.debian.is_file() else {"images": []}
    if not images or not images <= set(found["images"]):
        return None
    return date.fromisoformat(found["date"]), indexes.load(found.get("indexes", ""))


def as_of(home: Home, images: set[str]) -> date | None:
    """Return the date up to which all these images have Debian's fixes, or None if unknown.

    It is the date of their packages, or of a later `update --check` that found nothing newer.
    """
    made = [*_package_dates(home, images).values()]
    if not made or None in made:
        return None
    oldest = min(day for day in made if day)
    confirmed = _confirmed(home, images)
    return max(oldest, _at_most(*confirmed)) if confirmed else oldest


def dates(home: Home, running: set[str], s: Settings) -> tuple[date | None, date | None]:
    """Return the date of the images' fixes, and that of Debian testing's index if it had expired.

    The second bounds the first when PostgreSQL itself comes from Debian testing.
    """
    day = as_of(home, running)
    if checked_indexes := _checked_indexes(home, running):
        written = _expired_testing(checked_indexes)
    else:
        days = [_built_testing(home, image) for image in running]
        written = min(filter(None, days), default="")
    testing = date.fromisoformat(written) if written else None
    if day and testing and s.pg_packages == "debian" and s.pg_major != images.DEBIAN_MAJOR:
        day = min(day, testing)
    return day, testing


def indexes_of(home: Home, images: set[str]) -> list[Index]:
    """Return the indexes whose packages these images have: those of a check, else of the build."""
    if checked_indexes := _checked_indexes(home, images):
        return checked_indexes
    return indexes.oldest(index for image in images for index in built_from(image))


def _checked_indexes(home: Home, images: set[str]) -> list[Index]:
    """Return the indexes of the last check that found nothing newer for the images, if any."""
    confirmed = _confirmed(home, images)
    if confirmed is None:
        return []
    _, checked = confirmed
    return checked


def built_from(image: str) -> list[Index]:
    """Return the indexes of an image's build, except those that are later than a cached layer."""
    try:
        label = engine.images.get(image).labels.get(images.INDEXES_LABEL, "")
    except CitadelleError:
        return []
    made = _made(image) if label else None
    return [one for one in indexes.load(label) if made and one.date.date() <= made]


@functools.cache
def _made(image: str) -> date | None:
    """Return the date of an image's oldest apt layer, which may come from the build cache."""
    try:
        layers = engine.images.history(image)
    except CitadelleError:  # the image was removed while its container still runs
        return None
    days = [one.created for one in layers if "apt-get update" in one.command]
    return min(days).date() if days else None


def untested_warnings(held: Iterable[Package]) -> list[str]:
    """Return a French warning, with advice, for each version outside its tested range."""
    found = []
    for package, version in sorted(
        {(one.name, one.version) for one in held if one.name in TESTED_RANGES}
    ):
        name, oldest, last = TESTED_RANGES[package]
        numbers = upstream_version(version)
        if numbers < upstream_version(oldest) or numbers[:2] > upstream_version(last):
            found.append(
                f"{name} {version} est hors de la plage testée "
                f"({oldest} à {last}.x). {UNTESTED_ADVICE}"
            )
    return found


def upstream_version(version: str) -> tuple[int, ...]:
    """Return upstream's numbers, without Debian's epoch and revision (deb-version(7))."""
    found = re.search(r"\d+(\.\d+)+", version.rpartition("+really")[2])
    return tuple(map(int, found[0].split("."))) if found else ()
