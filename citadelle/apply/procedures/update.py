"""Apply package updates: find newer packages, rebuild the images, replace the nodes in turn."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from packaging.utils import canonicalize_name

from citadelle.apply import executor
from citadelle.apply.components import etcd_version
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, console, plain, table, warn
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import containers, images
from citadelle.deploy.images import freshness, image_build, indexes, packages
from citadelle.deploy.images.indexes import Index
from citadelle.deploy.images.packages import Offer, Package, Update
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import HERE, Machine

# The installed packages, by image name.
PackagesByImage = Mapping[str, Sequence[Package]]
# A line of pip's lock file, such as « patroni==4.1.5 \ ».
_LOCKED = re.compile(r"^([\w.-]+)==(\S+)", re.MULTILINE)
# Unnamed build stages are kept for this long, because they speed up the next cluster's build.
_UNNAMED_HOURS = 24
_SECURITY = {True: "oui", False: "", None: "?"}


@dataclass(frozen=True)
class AvailableUpdates:
    """What an update would change."""

    # For each package update, the images in use that have the older version.
    changes: Mapping[Update, Sequence[str]]
    # The images must be rebuilt: Debian has newer packages, or this project's files have changed.
    outdated: bool
    # Some containers do not run the images that are ready for them.
    behind: bool
    # The package indexes that were read.
    indexes: Sequence[Index] = ()
    # The number of images that were compared.
    image_count: int = len(images.STAGES)

    @property
    def expired(self) -> bool:
        """Whether an index has expired, so that finding nothing newer proves nothing."""
        return any(one.expired for one in self.indexes)

    def __bool__(self) -> bool:
        return self.outdated or self.behind


def find_updates(cluster: Cluster, steps: Steps) -> AvailableUpdates:
    """Compare the running images with those that are ready, and those with Debian's packages.

    Raises:
        CitadelleError: if Debian does not answer and no bundle has brought other images.
    """
    image_build.fetch_running(cluster, steps)
    running = _running(cluster)
    ready = images.ready(cluster.topology)
    behind = bool(ready) and not _tags(running) <= _tags(ready.values())
    best = ready or {images.stage_of(image): image for image in sorted(running)}
    with steps.step("Paquets des images"):
        held = packages.installed_in({*running, *best.values()})
    with steps.step("Versions que les dépôts proposent"):
        offer = _offer(best, held, alone=not behind)
    newer = offer.updates
    if running and ready and not (newer or behind):
        # Ask every machine: each image store has its own identifier for the same image.
        used = containers.images(cluster.topology, containers.inspected(cluster))
        freshness.confirm_up_to_date(cluster.home, used, offer.indexes)
    package_changes = changes(running if behind else best.values(), best, held, newer)
    return AvailableUpdates(
        package_changes, bool(newer) or not ready, behind, offer.indexes, len(best)
    )


def _running(cluster: Cluster) -> set[str]:
    """Return the images of the cluster's containers, under their names on this workstation.

    The workstation has a copy of them, and may be the only machine that can reach Debian.
    """
    found = containers.inspected(cluster)
    return {str(found[name].image) for name in cluster.topology.container_names if name in found}


def _tags(names: Iterable[str]) -> set[str]:
    return {*map(images.tag_of, names)}


def _offer(best: Mapping[str, str], held: PackagesByImage, *, alone: bool) -> Offer:
    """Ask for newer packages; a failure only raises if the mirrors are the ``alone`` source."""
    # Each image is judged by an apt that has its sources: only etcd's has Debian testing for sure.
    asked: dict[str, list[Package]] = {}
    for image in best.values():
        judge = "pgbouncer" if any(one.from_pgdg for one in held[image]) else "etcd"
        for one in held[image]:
            asked.setdefault(best["etcd" if one.kind == packages.PRIVATE else judge], []).append(
                one
            )
    try:
        offers = [packages.find_updates(judge, found) for judge, found in asked.items()]
    except CitadelleError:
        if alone:
            raise
        warn(
            "Les dépôts n'ont pas répondu : les images qui sont prêtes n'ont pas pu leur être "
            "comparées, et des corrections plus récentes peuvent y manquer."
        )
        return Offer()
    return Offer(
        frozenset(one for offer in offers for one in offer.updates),
        tuple(indexes.oldest(one for offer in offers for one in offer.indexes)),
    )


def changes(
    used: Iterable[str], best: Mapping[str, str], held: PackagesByImage, newer: Iterable[Update]
) -> dict[Update, list[str]]:
    """Return the packages that differ between the images in use and the next ones to be built.

    The versions of Patroni's wheels come from this project's lock file. Whether a change is a
    security fix is only known for the packages that Debian offers now.
    """
    offered = {(one.name, one.installed): one for one in newer}
    text = images.LOCK.read_text(encoding="utf-8")
    locked = {canonicalize_name(name): version for name, version in _LOCKED.findall(text)}
    found: dict[Update, list[str]] = {}
    for image in sorted(used):
        successor = best.get(images.stage_of(image), image)
        following = {(one.kind, one.name): one.version for one in held[successor]}
        for one in held[image]:
            version = following.get((one.kind, one.name), one.version)
            if one.kind == "pypi":
                version = locked.get(canonicalize_name(one.name), version)
            offer = offered.get((one.label, version)) or Update(one.name, "", version, None)
            if offer.available != one.version:
                row = Update(one.label, one.version, offer.available, offer.security)
                found.setdefault(row, []).append(images.stage_of(image))
    return found


def as_json(updates: AvailableUpdates) -> dict[str, object]:
    """Return what ``update --check --json`` prints; its keys are a stable interface."""
    return {
        "images_outdated": updates.outdated,
        "containers_outdated": updates.behind,
        "packages": [
            {
                "name": one.name,
                "installed": one.installed,
                "available": one.available,
                "security": one.security,
                "images": sorted(set(stages)),
            }
            for one, stages in sorted(updates.changes.items(), key=lambda row: row[0].name)
        ],
        "indexes": [
            {
                "suite": one.suite,
                "date": one.date,
                "valid_until": one.valid_until,
                "expired": one.expired,
            }
            for one in updates.indexes
        ],
    }


def show(updates: AvailableUpdates) -> None:
    """Print the available updates, the date of each index, and a summary."""
    for index in updates.indexes:
        console.print(plain(f"  Index {index}"))
    if updates.changes:
        grid = table("Versions plus récentes", "Paquet", "Ici", "Disponible", "Faille", "Images")
        for one, stages in sorted(updates.changes.items(), key=lambda row: row[0].name):
            where = "toutes" if len(set(stages)) == updates.image_count else ", ".join(stages)
            security = _SECURITY[one.security]
            grid.add_row(one.name, one.installed, one.available, security, where)
        if any(one.security is None for one in updates.changes):
            grid.caption = "« ? » : ni un bundle ni le verrou de Patroni ne le disent."
        console.print(grid)
        security_fixes = sum(one.security is True for one in updates.changes)
        packages = quantity(len(updates.changes), "paquet")
        console.print(f"{packages} à changer, dont {security_fixes} pour une faille connue.")
    else:
        console.print(_without_changes(updates))
    warn(*indexes.expiry_warnings(updates.indexes))


def _without_changes(updates: AvailableUpdates) -> str:
    """Return the French summary for when no package changes."""
    if updates:
        return "Les images ont changé, par les fichiers du projet ou par .env."
    if updates.expired:
        return "Rien de plus récent dans ces index, mais des corrections peuvent manquer."
    if any(one.suite == indexes.PGDG for one in updates.indexes):
        return "Images à jour : ni Debian ni PGDG n'ont rien de plus récent."
    return "Images à jour : Debian n'a rien de plus récent."


def run(operation: OperationContext, updates: AvailableUpdates) -> None:
    """Rebuild the images if needed, then replace the nodes one by one.

    Raises:
        CitadelleError: with nothing replaced if the cluster is not healthy, an image cannot be
            built or etcd cannot move to its new version; with the remaining nodes untouched if a
            node does not come back.
    """
    cluster, steps = operation.cluster, operation.steps
    runs = bool(_running(cluster))
    if runs:
        executor.require_rolling(executor.prepare(cluster))
        for change in updates.changes:
            if change.name == "etcd-server":
                etcd_version.check_package(cluster, change.available)
        if updates.outdated:  # every node will be replaced, but no plan shows it before the build
            operation.check_unlogged()
    if updates.outdated:
        image_build.renew(cluster, steps)
    if not runs:
        console.print("Images prêtes : « invoke up » démarrera le cluster avec elles.")
        return
    executor.run(operation)
    operation.show()
    if removed := remove_old(cluster):
        console.print(f"Anciennes images supprimées : {', '.join(removed)}.")


def remove_old(cluster: Cluster) -> list[str]:
    """Remove this cluster's unused images of other tags, and the bundle images behind them."""
    elsewhere = [machine for machine in cluster.topology.machines if machine.ssh]
    for machine in elsewhere:
        engine.images.remove(*_old(cluster, machine))
    old = _old(cluster, HERE)
    removed = [*old, *images.earlier_bundle_images(old)]
    engine.images.remove(*removed)
    # A builder without BuildKit leaves the stage that installs Patroni, under no name.
    engine.images.prune("stage", _UNNAMED_HOURS)
    return removed


def _old(cluster: Cluster, machine: Machine) -> list[str]:
    current = {images.name(cluster.topology, stage) for stage in images.STAGES}
    found = engine.containers.everything(machine)
    used = {one.image for one in found}
    # The keeper container refers to a pod image by identifier, so that image's last tag must stay.
    pods = engine.images.identifiers(f"{cluster.name}/pod", machine)
    held = {one.image_id for one in found} - {pods.get(name) for name in current}
    used |= {name for name, identifier in pods.items() if identifier in held}
    own = owned(cluster, "image", [machine])
    return [one for one in own if one not in current | used]
