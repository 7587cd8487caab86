"""Warn when a package from Debian testing, which changes on its own, leaves the tested range."""

from __future__ import annotations

import re
from collections.abc import Iterable

from citadelle.deploy import images
from citadelle.deploy.packages import Package

# These packages follow Debian testing, so they change even when Citadelle does not. Each has its
# usual name, its oldest accepted version and the last series that was tested.
TESTED_RANGES = {
    "etcd-server": ("etcd", images.ETCD_MINIMUM, "3.5"),
    "pgbouncer": ("PgBouncer", images.PGBOUNCER_MINIMUM, "1.26"),
    "pgbackrest": ("pgBackRest", images.PGBACKREST_MINIMUM, "2.60"),
}
UNTESTED_ADVICE = (
    "Prenez une version de Citadelle qui l'a testé (« git pull », pip ou bundle), ou éprouvez-le "
    "hors production, dans un clone : « ./bootstrap nox -s verify -- --complet »."
)


def untested_warnings(held: Iterable[Package]) -> list[str]:
    """Return a French warning, with advice, for each version outside its tested range."""
    found = []
    for package, version in sorted(
        {(one.name, one.version) for one in held if one.name in TESTED_RANGES}
    ):
        name, oldest, last = TESTED_RANGES[package]
        if _upstream_version(version) < _upstream_version(oldest) or _upstream_version(version)[
            :2
        ] > _upstream_version(last):
            found.append(
                f"{name} {version}, venu de Debian testing, est hors de la plage testée "
                f"({oldest} à {last}.x). {UNTESTED_ADVICE}"
            )
    return found


def _upstream_version(version: str) -> tuple[int, ...]:
    """Return upstream's numbers, without Debian's epoch and revision (deb-version(7))."""
    found = re.search(r"\d+(\.\d+)+", version.rpartition("+really")[2])
    return tuple(map(int, found[0].split("."))) if found else ()
