"""Explain why Debian testing no longer gives a package, and how to go on without it.

``python -m citadelle.deploy.images.testing`` records the package versions of this folder's images,
as those with which a release was verified.
"""

from __future__ import annotations

import json
from datetime import date

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, home
from citadelle.deploy import images
from citadelle.deploy.images import freshness, indexes, packages
from citadelle.deploy.images.packages import Package
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings, majors

VERIFIED = ROOT / "config" / "paquets-verifies.json"
MANUAL = "docs/mises-a-jour.md, « Une copie datée de Debian testing »"
# Every PostgreSQL image has these extensions.
EXTENSIONS = ("pgaudit", "hypopg", "pgvector")


def verified_day() -> date:
    """Return the day of the state of testing with which this release was verified."""
    return date.fromisoformat(json.loads(VERIFIED.read_bytes())["indexes"][indexes.TESTING])


def explain(s: Settings, apt_image: str) -> str | None:
    """Say in French what testing lacks and the ways on, or return None if it lacks nothing."""
    needed = _minimum_versions(s)
    # Any version that testing has is an update to version 0.
    asked = [Package(packages.PRIVATE, name, "0", "all") for name in needed]
    try:
        updates = packages.find_updates(apt_image, asked).updates
    except CitadelleError:
        return "\n".join(["Le miroir de Debian testing n'a pas répondu.", *_ways_on(s, [*needed])])
    offered = {one.name: one.available for one in updates}
    lacking = {}
    for one in asked:
        version, minimum = offered.get(one.label), needed[one.name]
        if version is None:
            lacking[one.name] = f"Debian testing n'a pas, ou n'a plus, le paquet {one.name}."
        elif freshness.upstream_version(version) < freshness.upstream_version(minimum):
            lacking[one.name] = f"Il faut {one.name} {minimum} au moins, et Debian a {version}."
    return "\n".join([*lacking.values(), *_ways_on(s, [*lacking])]) if lacking else None


def _minimum_versions(s: Settings) -> dict[str, str]:
    """Return the packages that these settings take from testing, with their oldest version."""
    found = dict.fromkeys(("etcd-server", "etcd-client"), images.ETCD_MINIMUM)
    if s.pg_packages == "pgdg":
        return found
    found |= {"pgbouncer": images.PGBOUNCER_MINIMUM, "pgbackrest": images.PGBACKREST_MINIMUM}
    for major in majors.held(s.pg_major):
        if major == majors.DEBIAN:
            continue
        server = f"postgresql-{major}"
        found[server] = majors.MAJORS[major].minimum
        found |= {f"{server}-{name}": "" for name in (*EXTENSIONS, *s.pg_extensions)}
    return found


def _ways_on(s: Settings, lacking: list[str]) -> list[str]:
    mirror = "DEBIAN_TESTING_MIRROR" if s.debian_testing_mirror else "DEBIAN_MIRROR"
    ways = [
        f"vérifiez que le miroir ({mirror}) sert la suite {indexes.TESTING}, et qu'il est à jour",
        "écrivez dans DEBIAN_TESTING_MIRROR l'adresse d'une copie datée de testing ; Citadelle a "
        f"été vérifié avec celle du {verified_day():%d/%m/%Y} ({MANUAL})",
    ]
    if not any(name.startswith("etcd") for name in lacking):
        ways.append("prenez le dépôt du projet PostgreSQL, par PG_PACKAGES=pgdg")
    ways.append("installez un bundle (docs/airgap.md), ou une version plus récente de Citadelle")
    heading = "Aucun nœud n'a changé d'image. Choisissez une solution, puis relancez :"
    return [heading, *(f"  - {way}." for way in ways)]


def record(cluster: Cluster) -> None:
    """Write the dates of the indexes and the Debian packages of a cluster's images."""
    names = [images.name(cluster.topology, stage) for stage in images.STAGES]
    seen = indexes.oldest(one for name in names for one in freshness.built_from(name))
    held = (one for found in packages.installed_in(names).values() for one in found)
    content = {
        "indexes": {one.suite: str(one.date.date()) for one in seen},
        "packages": sorted({f"{one.label} {one.version}" for one in held if one.from_apt}),
    }
    VERIFIED.write_text(json.dumps(content, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    record(Cluster.load(home()))
