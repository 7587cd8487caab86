"""Create, inspect, copy and delete volumes on dedicated disks, using one-off containers.

A volume keeps its name wherever it is stored. On a disk, it is a bind mount of a folder that exists
only there, so no container starts on it while the disk is unmounted. A *location* is a mount point,
or ENGINE for the engine's own storage. Volume names omit the cluster's prefix.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import PurePosixPath

from citadelle import pki
from citadelle.base import shell
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.clients import engine
from citadelle.clients.oneoff import jobs, prune_guard
from citadelle.clients.oneoff.confined import (
    UNLISTED,
    WRITE_ANY,
    Bind,
    Confined,
    Mount,
    Volume,
    labels,
)
from citadelle.model.cluster import Cluster
from citadelle.model.topology import disk_layout
from citadelle.model.topology.inventory import LocatedName, Machine

ENGINE = ""
# During a move, these prefixes name the copy, the marker of the switch to it, and the old data.
COPY, SWITCH, FORMER = "copie-", "bascule-", "ancien-"
# This prefix names the marker of a node's departure from a machine.
DEPARTURE = "depart-"
MOUNT_POINT = "/volume"
PROGRAM = "postgres/disks.py"
# Measuring or deleting terabytes of files can take this long.
SECONDS = 24 * 3600
# A file system may contain these entries even when it is unused.
SYSTEM_ENTRIES = {"lost+found", ".snapshot", ".snapshots", ".zfs", "aquota.user", "aquota.group"}
# The first error is the engine's for a missing path, the second the kernel's for a dead disk.
MISSING_DISK_ERRORS = ("bind source path does not exist", "input/output error")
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
MAKE = shell.load(__file__, "make_folder.sh")
# The engine gives this label to its own volumes (container-selinux, container.fc).
SELINUX_LABEL = "system_u:object_r:container_file_t:s0"
RENAME = shell.load(__file__, "rename_folder.sh")
# Rename likewise, unless $2 already has files: $1 is then a folder that the engine recreated.
RETIRE = f'[ -z "$(ls -A "$2")" ] || exit 0\n{RENAME}'
ERASE = 'rm -rf --one-file-system -- "$2"; rmdir --ignore-fail-on-non-empty -- "$1"'


@dataclass(frozen=True)
class DiskSurvey:
    """The contents of a path: unrelated files, and whether each cluster folder has data."""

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

    def locations(self) -> dict[str, str]:
        """Return the location of each volume, according to its label in the engine."""
        found = engine.volumes.find(self.machine, cluster=self.cluster, ca=self.ca)
        return {one.name.removeprefix(self.name("")): one.labels.get("disk", "") for one in found}

    def marks(self, volume: str) -> dict[str, str]:
        """Return the labels of a volume, without their prefix."""
        return engine.labels_of("volume", self.name(volume))

    def users(self, volume: str) -> list[str]:
        """Return the containers that reference a volume."""
        return engine.containers.using(self.name(volume))

    def _helper(self, *mounts: Mount) -> Confined:
        if not (image := prune_guard.pod_image(self.cluster, self.machine)):
            raise CitadelleError(f"{self.machine.name} n'a pas d'image du cluster : « invoke up ».")
        # FSETID is needed to copy a folder's set-group-ID bit.
        return Confined(
            image, user=0, rights=(*WRITE_ANY, "FSETID"), mounts=mounts, labels=UNLISTED
        )

    def mounting(self, volume: str, *, read_only: bool) -> Confined:
        """Return a container that has a volume at MOUNT_POINT, and whose output is not logged."""
        helper = self._helper(self._mount(volume, MOUNT_POINT, read_only=read_only))
        return replace(helper, logged=False, low_priority=True)

    def _with_bind(self, directory: str, *, read_only: bool = False) -> Confined:
        """Return a container with a host directory bind-mounted at /disk."""
        return replace(self._helper(Bind(directory, "/disk", read_only)), workdir="/disk")

    def survey(self, path: str) -> DiskSurvey:
        """Inspect a path without changing it."""
        try:
            output = self._with_bind(path, read_only=True).run(
                "python3", "-Ic", SURVEY, self.cluster
            )
        except CitadelleError as error:
            if not any(words in str(error).lower() for words in MISSING_DISK_ERRORS):
                raise
            return DiskSurvey(mounted=False, others=[], folders={})
        found = json.loads(output)
        return DiskSurvey(
            found["mounted"], sorted({*found["others"]} - SYSTEM_ENTRIES), found["folders"]
        )

    def create(self, volume: str, location: str, marks: Mapping[str, str]) -> None:
        """Define a volume at a location. Its folder comes from `make` or `rename`."""
        directory = location and f"{location}/{disk_layout.folder(self.cluster, volume)}"
        marks = {**marks, "disk": location} if location else marks
        engine.volumes.create(self.name(volume), marks, directory, disk_layout.owner(volume))
        # The engine also reports success if a volume of this name already exists, in any location.
        if self.locations().get(volume) != location:
            raise CitadelleError(
                f"Le volume {self.name(volume)} existe déjà, et n'est pas du cluster : « docker "
                "volume inspect » le montre. S'il est vide, supprimez-le."
            )

    def make(self, volume: str, location: str) -> None:
        """Create the folder of a volume on its disk."""
        if location:
            uid, gid = disk_layout.owner(volume.removeprefix(COPY))
            label = SELINUX_LABEL if engine.system.has_selinux(self.machine) else ""
            words = (
                disk_layout.folder(self.cluster, volume),
                str(uid),
                str(gid),
                "750" if uid else "755",
                label,
            )
            self._with_bind(location).run("sh", "-euc", MAKE, "sh", self.cluster, *words)

    def rename(
        self, location: str, volume: str, to: str, script: str, below: str = "", *, into: str = ""
    ) -> None:
        """Move a volume's files to another volume in the same location, without copying.

        ``below`` is a folder of the first volume, and ``into`` a folder of the second.
        """
        if location:
            top, (one, other) = (
                location,
                (disk_layout.folder(self.cluster, v) for v in (volume, to)),
            )
        else:
            # rename(2) does not cross mounts, so mount the directory that contains both volumes.
            there = PurePosixPath(engine.volumes.get(self.name(to)).mountpoint)
            top = str(there.parent.parent)
            one, other = (f"{self.name(v)}/{there.name}" for v in (volume, to))
        folders = (one + below, other + into)
        self._with_bind(top).run("sh", "-euc", script, "sh", *folders, seconds=SECONDS)

    def erase(self, volume: str, location: str) -> None:
        """Delete the folder of a volume on its disk, or warn if the disk is unavailable."""
        folder = disk_layout.folder(self.cluster, volume)
        with ignoring(CitadelleError):  # as on a disk that has turned read-only
            if (seen := self.survey(location)).mounted:
                if volume in seen.folders:
                    words = ("sh", "-euc", ERASE, "sh", self.cluster, folder)
                    self._with_bind(location).run(*words, seconds=SECONDS)
                return
        where = f"{location}/{folder} ({self.machine.name})"
        warning = f"{where} est hors d'atteinte : effacez-le vous-même."
        warn(warning)

    def measure(self, volume: str, below: str = "") -> tuple[int, int]:
        """Return the size of a volume and the free space of its file system, in bytes."""
        helper = self._helper(self._mount(volume, "/volume", read_only=True))
        return self._run_measure(helper, f"/volume{below}", "/volume")

    def measure_disk(self, location: str, volume: str) -> tuple[int, int]:
        """Return the size and the free space at a location where the volume may not exist yet."""
        if not location:
            # If the volume does not exist, measure an anonymous one.
            there = self.locations().get(volume) == ENGINE
            mount = (
                self._mount(volume, "/volume", read_only=True) if there else Volume("", "/volume")
            )
            return self._run_measure(self._helper(mount), "/volume", "/volume")
        folder = f"/disk/{disk_layout.folder(self.cluster, volume)}"
        return self._run_measure(self._with_bind(location, read_only=True), folder, "/disk")

    def _run_measure(self, helper: Confined, *folders: str) -> tuple[int, int]:
        argv = ("python3", "-Ic", jobs.program_text(PROGRAM), "measure", *folders)
        if (row := json.loads(helper.run(*argv, seconds=SECONDS)))["error"]:
            raise CitadelleError(f"Disque illisible sur {self.machine.name} : {row['error']}")
        return row["size"], row["free"]

    def _mount(self, volume: str, location: str, *, read_only: bool) -> Volume:
        return Volume(self.name(volume), location, read_only, nocopy=True)

    def worker(self, node: str) -> LocatedName:
        """Return the name of a node's copy container, which may outlive a killed command."""
        return LocatedName(f"{self.cluster}-{node}-disque", self.machine)

    def work(self, order: str, volumes: Mapping[str, str], report: Callable[[str], None]) -> None:
        """Run docker/postgres/disks.py on two volumes, each given with its mount point."""
        first, _ = volumes
        name, source = self.worker(disk_layout.node_of(first)), first if order == "copy" else ""
        helper = self._helper(
            *(self._mount(v, at, read_only=v == source) for v, at in volumes.items())
        )
        marks = {"cluster": self.cluster, "ca": self.ca, "copy": ""}
        argv = ("python3", "-Ic", jobs.program_text(PROGRAM), order, *volumes.values())
        engine.containers.remove(name)
        try:
            replace(helper, labels=marks, low_priority=True).detach(name, *argv)
            with jobs.log_reports(name, follow=True) as rows:
                end = _watch_phases(rows, report)
        finally:
            engine.containers.remove(name)
        if reason := end.get("error", "interrompue"):
            raise CitadelleError(f"Copie de {first} : {reason}.")


def _watch_phases(rows: Iterable[jobs.Row], report: Callable[[str], None]) -> jobs.Row:
    end: jobs.Row = {}
    for phase, own in groupby(rows, lambda row: row.get("phase")):
        end = jobs.watch(own, lambda text, phase=phase: report(f"{phase} : {text}"))  # type: ignore[misc]  # bound now
    return end


def store(cluster: Cluster, machine: Machine) -> Store:
    """Return the cluster's volumes on a machine."""
    return Store(cluster.name, pki.fingerprint(cluster.home), machine)


def add(cluster: Cluster, machine: Machine, volume: str, location: str) -> None:
    """Create a volume and its folder. An existing volume keeps its files."""
    store(cluster, machine).make(volume, location)
    store(cluster, machine).create(volume, location, labels(cluster))


def delete(cluster: Cluster, machine: Machine, volumes: Collection[str]) -> None:
    """Delete volumes that no service uses, including their files on dedicated disks."""
    own = store(cluster, machine)
    locations = {v: location for v, location in own.locations().items() if v in volumes}
    prune_guard.protect(cluster, machine, but=[*map(own.name, locations)])
    for volume, location in locations.items():
        if users := own.users(volume):
            raise CitadelleError(f"{own.name(volume)} sert encore à {', '.join(users)}.")
        if location:
            own.erase(volume, location)
        engine.volumes.remove(own.name(volume))
