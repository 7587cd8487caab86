"""Volumes on dedicated disks: where each one is, and what a short-lived container does to them.

A volume has the same name wherever it is. On a disk it is a bind of a folder that only exists
there, so the engine starts nothing on it while the disk is not mounted. A *place* is a mount point,
or ENGINE for the engine's own storage. Volumes are named without the cluster's name.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import PurePosixPath

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain
from citadelle.base.workspace import ROOT
from citadelle.clients import engine, jobs, keeper
from citadelle.clients.confined import UNLISTED, WRITE_ANY, Bind, Confined, Mount, Volume, labels
from citadelle.model.cluster import Cluster
from citadelle.model.topology import disk_layout
from citadelle.model.topology.machine import LocatedName, Machine

ENGINE = ""
# Beside a volume that moves: its copy, the record that the copy replaces it, and what it was.
COPY, SWITCH, FORMER = "copie-", "bascule-", "ancien-"
PROGRAM = ROOT / "docker/postgres/disks.py"
# To count or delete the files of terabytes.
SECONDS = 24 * 3600
# What a file system has by itself.
NOTHING = {"lost+found", ".snapshot", ".snapshots", ".zfs", "aquota.user", "aquota.group"}
# What the engine says of a path that is not there; the kernel, of a disk that is dead but mounted.
GONE = ("bind source path does not exist", "input/output error")
# What it says of the pods' image of release c34f391, which has no Python.
NO_PYTHON = "executable file not found"
# $1: the cluster's folder. A mount point shows the root of its file system, or a Btrfs subvolume.
SURVEY = """
import json, os, sys
row = next(line.split() for line in open("/proc/self/mountinfo") if line.split()[4] == "/disk")
own = f"/disk/{sys.argv[1]}"
names = os.listdir(own) if os.path.isdir(own) else []
paths = {name: f"{own}/{name}" for name in names}
print(json.dumps({
    "mounted": row[3] == "/" or f"subvol={row[3]}" in row[-1].split(","),
    "others": [name for name in os.listdir("/disk") if name != sys.argv[1]],
    "folders": {n: not os.path.isdir(p) or bool(os.listdir(p)) for n, p in paths.items()},
}))
"""
# $1: the cluster's folder, closed to the machine's accounts; $2: the volume's; then its owner,
# group, mode and SELinux label.
MAKE = """
install -d -m 700 "$1"
[ -d "$2" ] || install -d -o "$3" -g "$4" -m "$5" "$2"
[ -z "$6" ] || [ "$(stat -c %C "$2")" = "$6" ] || chcon -RPh "$6" "$2"
sync -f .
"""
# That of the engine's own volumes (container-selinux, container.fc).
SELINUX_LABEL = "system_u:object_r:container_file_t:s0"
# $1 becomes $2, unless it has already; nothing that holds a file is ever replaced.
RENAME = """
if [ -e "$1" ]; then
  [ "$(realpath "$1")" = "/disk/$1" ]
  [ ! -e "$2" ] || find "$2" -depth -type d -empty -delete
  mv -T "$1" "$2"
fi
sync -f "$2"
"""
# The same, unless $2 is filled already: $1 is then what the engine made again by itself.
RETIRE = f'[ -z "$(ls -A "$2")" ] || exit 0{RENAME}'
ERASE = 'rm -rf --one-file-system -- "$2"; rmdir --ignore-fail-on-non-empty -- "$1"'


@dataclass(frozen=True)
class Survey:
    """What a path holds: others' files, and the cluster's folders, filled or not."""

    mounted: bool
    others: list[str]
    folders: dict[str, bool]


@dataclass(frozen=True)
class Store:
    """The volumes of one cluster on one machine."""

    cluster: str
    ca: str
    machine: Machine

    def name(self, volume: str) -> LocatedName:
        """Return the engine's name of a volume."""
        return LocatedName(f"{self.cluster}_{volume}", self.machine)

    def places(self) -> dict[str, str]:
        """Return the place of each volume, as the engine has it."""
        found = engine.volumes.find(self.machine, cluster=self.cluster, ca=self.ca)
        return {one.name.removeprefix(self.name("")): one.labels.get("disk", "") for one in found}

    def marks(self, volume: str) -> dict[str, str]:
        """Return the labels of a volume, without their prefix."""
        return engine.labels_of("volume", self.name(volume))

    def users(self, volume: str) -> list[str]:
        """Return the containers that name a volume."""
        return engine.containers.using(self.name(volume))

    def _helper(self, *mounts: Mount) -> Confined:
        if not (image := keeper.image(self.cluster, self.machine)):
            raise CitadelleError(f"{self.machine.name} n'a pas d'image du cluster : « invoke up ».")
        # FSETID: a folder's set-group-ID bit is copied too.
        return Confined(
            image, user=0, rights=(*WRITE_ANY, "FSETID"), mounts=mounts, labels=UNLISTED
        )

    def _on(self, directory: str, *, read_only: bool = False) -> Confined:
        """Return a container that has a directory of the machine."""
        return replace(self._helper(Bind(directory, "/disk", read_only)), workdir="/disk")

    def survey(self, path: str) -> Survey:
        """Look at a path, and change nothing."""
        try:
            said = self._on(path, read_only=True).run("python3", "-Ic", SURVEY, self.cluster)
        except CitadelleError as error:
            if NO_PYTHON in str(error):
                raise CitadelleError(
                    f"Les images de {self.machine.name} sont trop anciennes pour examiner {path}. "
                    "Mettez d'abord le cluster à niveau sans « disks » dans machines.yml (« invoke "
                    "up »), puis ajoutez les disques."
                ) from None
            if not any(words in str(error).lower() for words in GONE):
                raise
            return Survey(mounted=False, others=[], folders={})
        found = json.loads(said)
        return Survey(found["mounted"], sorted({*found["others"]} - NOTHING), found["folders"])

    def create(self, volume: str, place: str, marks: Mapping[str, str]) -> None:
        """Define a volume at a place; its folder is `make`'s, or `rename`'s."""
        directory = place and f"{place}/{disk_layout.folder(self.cluster, volume)}"
        marks = {**marks, "disk": place} if place else marks
        engine.volumes.create(self.name(volume), marks, directory, disk_layout.owner(volume))
        # The engine says yes for one of this name that is there already, wherever it is.
        if self.places().get(volume) != place:
            raise CitadelleError(
                f"Le volume {self.name(volume)} existe déjà, et n'est pas du cluster : « docker "
                "volume inspect » le montre. S'il est vide, supprimez-le."
            )

    def make(self, volume: str, place: str) -> None:
        """Make the folder of a volume on its disk."""
        if place:
            uid, gid = disk_layout.owner(volume.removeprefix(COPY))
            label = SELINUX_LABEL if engine.system.has_selinux(self.machine) else ""
            words = (
                disk_layout.folder(self.cluster, volume),
                str(uid),
                str(gid),
                "750" if uid else "755",
                label,
            )
            self._on(place).run("sh", "-euc", MAKE, "sh", self.cluster, *words)

    def rename(self, place: str, volume: str, to: str, script: str, below: str = "") -> None:
        """Give the files of a volume to another one of the same place, without copying them."""
        if place:
            top, (one, other) = place, (disk_layout.folder(self.cluster, v) for v in (volume, to))
        else:
            # rename(2) does not cross mounts: the one that holds both.
            there = PurePosixPath(engine.volumes.get(self.name(to)).mountpoint)
            top = str(there.parent.parent)
            one, other = (f"{self.name(v)}/{there.name}" for v in (volume, to))
        self._on(top).run("sh", "-euc", script, "sh", one + below, other, seconds=SECONDS)

    def erase(self, volume: str, place: str) -> None:
        """Delete the folder of a volume on its disk; say so when the disk is not there."""
        folder = disk_layout.folder(self.cluster, volume)
        with suppress(CitadelleError):  # as on a disk that has turned read-only
            if (seen := self.survey(place)).mounted:
                if volume in seen.folders:
                    words = ("sh", "-euc", ERASE, "sh", self.cluster, folder)
                    self._on(place).run(*words, seconds=SECONDS)
                return
        said = f"{place}/{folder} ({self.machine.name}) est hors d'atteinte : effacez-le vous-même."
        console.print(f"[yellow]⚠[/] {plain(said)}", soft_wrap=True)

    def measure(self, volume: str, below: str = "") -> tuple[int, int]:
        """Return the bytes that a volume holds, and those that are free where it is."""
        helper = self._helper(self._mount(volume, "/volume", read_only=True))
        return self._measured(helper, f"/volume{below}", "/volume")

    def measure_disk(self, place: str, volume: str) -> tuple[int, int]:
        """Return the same of a volume that may not be there yet."""
        if not place:
            # Without it, one that goes with the container.
            there = self.places().get(volume) == ENGINE
            mount = (
                self._mount(volume, "/volume", read_only=True) if there else Volume("", "/volume")
            )
            return self._measured(self._helper(mount), "/volume", "/volume")
        folder = f"/disk/{disk_layout.folder(self.cluster, volume)}"
        return self._measured(self._on(place, read_only=True), folder, "/disk")

    def _measured(self, helper: Confined, *folders: str) -> tuple[int, int]:
        argv = ("python3", "-Ic", PROGRAM.read_text(), "measure", *folders)
        if (row := json.loads(helper.run(*argv, seconds=SECONDS)))["error"]:
            raise CitadelleError(f"Disque illisible sur {self.machine.name} : {row['error']}")
        return row["size"], row["free"]

    def _mount(self, volume: str, place: str, *, read_only: bool) -> Volume:
        return Volume(self.name(volume), place, read_only, bare=True)

    def worker(self, node: str) -> LocatedName:
        """Return the container that copies for a node; it may outlive a killed command."""
        return LocatedName(f"{self.cluster}-{node}-disque", self.machine)

    def work(self, order: str, volumes: Mapping[str, str], tell: Callable[[str], None]) -> None:
        """Have docker/postgres/disks.py work on two volumes, each with its mount point."""
        first, _ = volumes
        name, source = self.worker(disk_layout.node_of(first)), first if order == "copy" else ""
        helper = self._helper(
            *(self._mount(v, at, read_only=v == source) for v, at in volumes.items())
        )
        marks = {"cluster": self.cluster, "ca": self.ca, "copy": ""}
        argv = ("python3", "-Ic", PROGRAM.read_text(), order, *volumes.values())
        engine.containers.remove(name)
        try:
            replace(helper, labels=marks, low_priority=True).detach(name, *argv)
            with jobs.logged(name, follow=True) as rows:
                end = _watched(rows, tell)
        finally:
            engine.containers.remove(name)
        if reason := end.get("error", "interrompue"):
            raise CitadelleError(f"Copie de {first} : {reason}.")


def _watched(rows: Iterable[jobs.Row], tell: Callable[[str], None]) -> jobs.Row:
    end: jobs.Row = {}
    for phase, own in groupby(rows, lambda row: row.get("phase")):
        end = jobs.watch(own, lambda text, phase=phase: tell(f"{phase} : {text}"))  # type: ignore[misc]  # bound now
    return end


def store(cluster: Cluster, machine: Machine) -> Store:
    """Return the cluster's volumes on a machine."""
    return Store(cluster.name, pki.fingerprint(cluster.home), machine)


def add(cluster: Cluster, machine: Machine, volume: str, place: str) -> None:
    """Make a volume and its folder; one that is there keeps its files."""
    store(cluster, machine).make(volume, place)
    store(cluster, machine).create(volume, place, labels(cluster))


def delete(cluster: Cluster, machine: Machine, volumes: Collection[str]) -> None:
    """Delete volumes that no service uses, with their files wherever they are."""
    own = store(cluster, machine)
    places = {v: place for v, place in own.places().items() if v in volumes}
    keeper.hold(cluster, machine, but=[*map(own.name, places)])
    for volume, place in places.items():
        if users := own.users(volume):
            raise CitadelleError(f"{own.name(volume)} sert encore à {', '.join(users)}.")
        if place:
            own.erase(volume, place)
        engine.volumes.remove(own.name(volume))
