"""Find and read the repositories that stayed on a server while another one took over."""

from __future__ import annotations

import re
from dataclasses import dataclass

from citadelle.backup import fetch
from citadelle.backup.restore_source import Source
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.oneoff import disk_volumes
from citadelle.clients.oneoff.confined import labels
from citadelle.clients.oneoff.disk_volumes import ENGINE, FORMER, MOUNT_POINT, Store
from citadelle.clients.oneoff.volume_transfer import Transfer
from citadelle.deploy import disk_checks
from citadelle.model.cluster import Cluster
from citadelle.model.topology import disk_layout

NAME = re.compile(rf"{FORMER}\d{{8}}-\d{{6}}")
VOLUME = re.compile(rf"(?P<name>{NAME.pattern})-backup-(?P<node>backup\d)")
MANIFESTS = (MOUNT_POINT, "-mindepth", "3", "-maxdepth", "3", "-name", "backup.manifest")
LABEL = re.compile(r"/(\d{8}-\d{6}F(?:_\d{8}-\d{6}[DI])?)/backup.manifest")


@dataclass(frozen=True)
class FormerRepository:
    """A repository whose backups the one in service lacks."""

    name: str
    node: str
    store: Store

    def volume(self, part: str) -> str:
        """Return the volume of its WAL (``archive``) or of its backups (``backup``)."""
        return f"{self.name}-{part}-{self.node}"

    def backups(self) -> list[str]:
        """Return the labels of its backups, which need no key; none if its disk is missing."""
        try:
            reader = self.store.mounting(self.volume("backup"), read_only=True)
            return sorted(LABEL.findall(reader.run("find", *MANIFESTS)))
        except CitadelleError:
            return []

    def describe(self) -> str:
        """Say, in French, what it holds and how to restore from it."""
        if backups := self.backups():
            held = f"{quantity(len(backups), 'sauvegarde')}, jusqu'à {backups[-1]}"
        else:
            held = "aucune sauvegarde lisible"
        return (
            f"{self.store.machine.name} garde un dépôt précédent ({held}), jusqu'à « invoke "
            f"disks.forget ». « invoke restore --from {self.name} --to MOMENT » le lit, avec "
            "--aside ou --base."
        )


def find(cluster: Cluster) -> list[FormerRepository]:
    """Return the former repositories of the machines that answer."""
    if not cluster.topology.several:
        return []
    repositories = []
    for machine in cluster.topology.reachable:
        store = disk_volumes.store(cluster, machine)
        for match in filter(None, map(VOLUME.fullmatch, sorted(store.locations()))):
            # The files that a move has copied are also in the repository in service.
            if store.marks(match[0]).get("history") == "own":
                repositories.append(FormerRepository(match["name"], match["node"], store))
    return repositories


def named(cluster: Cluster, name: str) -> FormerRepository:
    """Return the former repository of this name, or raise CitadelleError."""
    for repository in find(cluster):
        if repository.name == name:
            return repository
    raise CitadelleError(
        f"Aucun serveur joignable ne garde le dépôt {name} : « invoke backup.list » les nomme."
    )


def load(source: Source, name: str, steps: Steps) -> None:
    """Copy a former repository into the temporary volumes from which a side copy is restored."""
    cluster = source.cluster
    former = named(cluster, name)
    source.prepare(steps)
    store = disk_volumes.store(cluster, cluster.topology.machine(source.node))
    sizes = {part: former.store.measure(former.volume(part))[0] for part in source.volumes}
    disk_checks.require_room(store, [(part, ENGINE, size) for part, size in sizes.items()])
    with steps.step(f"Sauvegardes et WAL de {former.store.machine.name}") as report:
        for part, volume in source.volumes.items():
            engine.volumes.create(volume, labels(cluster), owner=disk_layout.owner(part))
            copy = volume.removeprefix(store.name(""))
            Transfer(former.store, former.volume(part), store, copy).finish(report)
    fetch.show_restorable(source)
