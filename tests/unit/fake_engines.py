"""Stand in for the servers' container engines, with real files.

Each server is a folder, which holds its volumes and its disks. A one-off container is a local
process in the folder that it mounts, so the product's own scripts move and delete the files.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import cache
from itertools import count
from pathlib import Path

from citadelle import pki
from citadelle.apply.nodes import disk_moves
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.engine.volumes import Volume
from citadelle.clients.oneoff import disk_volumes
from citadelle.clients.oneoff.confined import Bind, Confined, labels
from citadelle.model.cluster import Cluster, validated_topology
from citadelle.model.topology import disk_layout, inventory
from citadelle.model.topology.inventory import LocatedName
from tests.several import SEVERAL

# A script says when it has moved or removed something, and exits once `left` reaches 0.
PRELUDE = """
chown() { :; }
sync() { :; }
changed() { echo changed >&2; left=$((left - 1)); [ "$left" -ne 0 ] || exit 137; }
mv() { command mv "$@" && changed; }
rm() { command rm "$@" && changed; }
"""


class Killed(BaseException):
    """The command was killed, and no later call reaches an engine."""


def with_machines(cluster: Cluster, text: str = SEVERAL) -> Cluster:
    """Return the cluster with another machines.yml."""
    return replace(cluster, topology=validated_topology(cluster.settings, inventory.parse(text)))


def write(folder: Path, files: dict[str, str]) -> None:
    """Write these texts, given by their path in the folder."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def read(folder: Path) -> dict[str, str]:
    """Return the text of every file below a folder, by its path."""
    paths = [path for path in folder.rglob("*") if path.is_file()]
    return {str(path.relative_to(folder)): path.read_text() for path in paths}


class Engines:
    """The volumes and containers of a cluster's servers, by server and name."""

    def __init__(self, cluster: Cluster, root: Path, monkeypatch) -> None:
        self.cluster, self.root = cluster, root
        self.volumes: dict[tuple[str, str], Volume] = {}
        self.containers: dict[tuple[str, str], engine.Container] = {}
        self._mounted: set[Path] = set()
        self._dead: set[Path] = set()
        self._changes_left = -1
        seconds = count()
        for owner, name, stand_in in (
            (engine, "names", self._names),
            (engine, "labels_of", lambda _kind, name: dict(self.volumes[_key(name)].labels)),
            (engine.volumes, "find", self._find_volumes),
            (engine.volumes, "get", lambda name: self.volumes[_key(name)]),
            (engine.volumes, "create", self._create_volume),
            (engine.volumes, "remove", self._remove_volumes),
            (engine.containers, "find", self._find_containers),
            (engine.containers, "using", self._using),
            (engine.containers, "start", lambda *names: self._set(names, "running")),
            (engine.containers, "stop", lambda *names, **_: self._set(names, "exited")),
            (engine.containers, "remove", self._remove_containers),
            (engine.images, "identifiers", lambda name, at: {name: LocatedName(name, at)}),
            (engine.system, "has_selinux", lambda _machine: False),
            (Confined, "run", lambda *argv, **options: self._run(*argv, **options)),  # noqa: PLW0108  # a method of Confined
            (Confined, "command", lambda *argv, **_: self._command(*argv)),
            (Confined, "create", lambda box, _program: self._create_guard(box)),
            (pki, "fingerprint", cache(pki.fingerprint)),
            (disk_layout, "owner", lambda _volume: (os.getuid(), os.getgid())),
            # With real engines, two moves never begin in the same second.
            (disk_moves, "stamp", lambda: f"20270101-{next(seconds):06}"),
        ):
            monkeypatch.setattr(owner, name, stand_in)

    def store(self, server: str) -> disk_volumes.Store:
        """Return the cluster's volumes on a server."""
        (machine,) = [one for one in self.cluster.topology.machines if one.name == server]
        return disk_volumes.store(self.cluster, machine)

    def add_volume(self, server: str, volume: str, files: dict[str, str], disk: str = "") -> None:
        """Create a volume that holds these files, on a disk or in the engine's storage."""
        self.store(server).create(volume, disk, labels(self.cluster))
        self.folder(server, volume).mkdir(parents=True, exist_ok=True)
        write(self.folder(server, volume), files)

    def add_container(self, server: str, name: str, *volumes: str, lasting: bool = True) -> None:
        """Start a container on these volumes."""
        store = self.store(server)
        located = LocatedName(self.cluster.topology.container(name), store.machine)
        mounts = {volume: store.name(volume) for volume in volumes}
        self.containers[_key(located)] = engine.Container(
            located, labels=labels(self.cluster), lasting=lasting, volumes=mounts
        )

    def folder(self, server: str, volume: str) -> Path:
        """Return the folder of a volume."""
        return self._folder(self.store(server).name(volume))

    def files(self, server: str) -> dict[str, dict[str, str]]:
        """Return the files of each volume of a server."""
        return {name: read(self.folder(server, name)) for name in self.store(server).locations()}

    def running(self, server: str) -> set[str]:
        """Return the short names of the containers that run on a server."""
        there = [one for (at, _), one in self.containers.items() if at == server]
        return {self.cluster.topology.short(one.name) for one in there if one.running}

    def mount(self, server: str, disk: str) -> Path:
        """Mount a disk, which is empty the first time, and return its folder."""
        path = self._path(server, disk)
        path.mkdir(parents=True, exist_ok=True)
        if path.with_suffix(".unmounted").exists():
            path.with_suffix(".unmounted").replace(path)  # fails if its mount point was written to
        self._mounted.add(path)
        self._dead.discard(path)
        return path

    def unmount(self, server: str, disk: str, *, dead: bool = False) -> None:
        """Leave an empty mount point; that of a ``dead`` disk gives input/output errors."""
        path = self._path(server, disk)
        path.rename(path.with_suffix(".unmounted"))
        path.mkdir()
        self._mounted.remove(path)
        if dead:
            self._dead.add(path)

    def is_killed(self, command: Callable[[], object], *, after: int) -> bool:
        """Run a command, and kill it after this many changes; return False if it ends first."""
        self._changes_left = after
        try:
            command()
        except Killed:
            return True
        finally:
            self._changes_left = -1
        return False

    def interruptions(self, command: Callable[[], object]) -> Iterator[int]:
        """Kill a command after its first change, then after its second, and so on, and yield.

        Each run starts from the volumes and containers of now.
        """
        volumes, containers = dict(self.volumes), dict(self.containers)
        saved = shutil.copytree(self.root, self.root.with_suffix(".saved"))
        for changes in count(1):
            if not self.is_killed(command, after=changes):
                assert changes > 1, "the command changes nothing"
                return
            yield changes
            self.volumes, self.containers = dict(volumes), dict(containers)
            shutil.rmtree(self.root)
            shutil.copytree(saved, self.root)

    def _change(self) -> None:
        if self._changes_left == 0:
            raise Killed
        self._changes_left -= 1

    def _path(self, server: str, path: str) -> Path:
        return self.root / server / path.lstrip("/")

    def _folder(self, name: str) -> Path:
        volume = self.volumes[_key(name)]
        return self._path(engine.where(name).name, volume.options.get("device", volume.mountpoint))

    def _names(self, kind, machines, **wanted):
        objects = {"volume": self.volumes, "container": self.containers}.get(kind, {})
        return sorted(
            one.name
            for one in objects.values()
            if engine.where(one.name) in machines and wanted.items() <= one.labels.items()
        )

    def _find_volumes(self, machine, **wanted):
        return [self.volumes[_key(name)] for name in self._names("volume", [machine], **wanted)]

    def _create_volume(self, name, marks, directory="", owner=None):  # noqa: ARG002  # the engine's signature
        if _key(name) in self.volumes:
            return
        self._change()
        mountpoint = f"/volumes/{name}/_data"
        options = engine.volumes.bind(directory)
        self.volumes[_key(name)] = Volume(name, marks, "local", options, mountpoint)
        self._path(engine.where(name).name, mountpoint).mkdir(parents=True)

    def _remove_volumes(self, *names):
        for name in names:
            if self._using(name):
                raise CitadelleError(f"{name}: volume is in use")
            if _key(name) in self.volumes:
                self._change()
                del self.volumes[_key(name)]
                shutil.rmtree(self._path(engine.where(name).name, f"/volumes/{name}"))

    def _find_containers(self, *names):
        return [self.containers[_key(name)] for name in names if _key(name) in self.containers]

    def _using(self, volume):
        near = self._find_containers(*self._names("container", [engine.where(volume)]))
        return [one.name for one in near if volume in one.volumes.values()]

    def _set(self, names, status):
        if self._changes_left == 0:
            raise Killed
        for one in self._find_containers(*names):
            self.containers[_key(one.name)] = replace(one, status=status)

    def _remove_containers(self, *names):
        for one in self._find_containers(*names):
            if one.lasting:
                self._change()
            del self.containers[_key(one.name)]

    def _create_guard(self, box):
        name = LocatedName(box.name, engine.where(box.image))
        mounts = {mount.place: mount.name for mount in box.mounts}
        self.containers[_key(name)] = engine.Container(
            name, labels=box.labels, status="created", volumes=mounts
        )

    def _mounted_folder(self, box: Confined) -> Path:
        mount, machine = box.mounts[0], engine.where(box.image)
        if isinstance(mount, Bind):
            folder = self._path(machine.name, mount.source)
        elif mount.name:
            folder = self._folder(LocatedName(mount.name, machine))
        else:
            folder = self.root / "anonymous"
            folder.mkdir(exist_ok=True)
        if self._dead.intersection([folder, *folder.parents]):
            raise CitadelleError("Input/output error")
        if not folder.is_dir():
            raise engine.UnmountedDiskError("bind source path does not exist")
        return folder

    def _command(self, box, program, *arguments):
        """Return a command line in which the container's only mount is the current folder."""
        (mount,) = box.mounts
        folder = self._mounted_folder(box)
        words = [word.replace('"/disk/$1"', '"$(pwd -P)/$1"') for word in arguments]
        words = [re.sub(rf"{mount.place}\b", ".", word) for word in words]
        if disk_volumes.SURVEY in arguments:
            shown = "/" if folder in self._mounted else "/a/plain/folder"
            words[1] = words[1].replace('open("/proc/self/mountinfo")', f'["1 1 0:1 {shown} . rw"]')
        if program == "sh":
            assert "/var/lib/" not in " ".join(words), "the script would leave its folder"
            words[1] = f"left={self._changes_left}{PRELUDE}{words[1]}"
        start = [sys.executable, "-S"] if program == "python3" else [program]
        return ["env", f"--chdir={folder}", *start, *words]

    def _run(self, box, *argv, stdin=None, **_):
        if self._changes_left == 0:
            raise Killed
        command = self._command(box, *argv)
        result = subprocess.run(command, input=stdin or b"", capture_output=True, check=False)
        self._changes_left -= result.stderr.splitlines().count(b"changed")
        if result.returncode == 137:
            raise Killed
        if result.returncode:
            raise CitadelleError(result.stderr.decode())
        return result.stdout.decode()


def _key(name: str) -> tuple[str, str]:
    return engine.where(name).name, str(name)
