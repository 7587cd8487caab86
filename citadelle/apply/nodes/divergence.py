"""Read from the files of stopped nodes which ones have commits that pg_rewind would erase."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping

from citadelle.clients.oneoff.confined import Confined, Tmpfs, Volume
from citadelle.deploy import images
from citadelle.machines import data_volumes
from citadelle.model.topology import Topology, disk_layout
from citadelle.shared.data_paths import DATA, PGDATA, WAL_DISK

FORK = re.compile(r"^(\d+)\t([0-9A-F]+/[0-9A-F]+)", re.MULTILINE)
# An end of WAL is an error for pg_waldump, so only its output counts.
FIRST_COMMIT = (
    f'pg_waldump --path={PGDATA}/pg_wal --timeline="$1" --start="$2" --rmgr=Transaction 2>&1 '
    "| grep -m 1 -o -E 'desc: (COMMIT|PREPARE)|could not (find|open) file|could not locate' || :"
)
READ_IF_PRESENT = '[ ! -e "$1" ] || cat "$1"'


def on_volumes(topology: Topology, node: str) -> Confined:
    """Return a container that reads a node's data and WAL, even if the node has no container."""
    mounts = [Volume(f"{topology.settings.cluster_name}_data-{node}", DATA, read_only=True)]
    mounts += [Volume(name, WAL_DISK, read_only=True) for name in disk_layout.wal(topology, node)]
    image = topology.there(images.name(topology, "pg"), node)
    return Confined(image, user="postgres", mounts=[*mounts, Tmpfs()])


def lsn(position: str) -> int:
    """Return a position in the WAL as a number."""
    high, low = position.split("/")
    return int(high, 16) << 32 | int(low, 16)


def control_data(reader: Confined) -> dict[str, str]:
    """Return what pg_controldata says in a container that has a node's data."""
    rows = (line.partition(":") for line in reader.run("pg_controldata", PGDATA).splitlines())
    return {name: value.strip() for name, _, value in rows}


def reached_timeline(control: Mapping[str, str]) -> int:
    """Return the last timeline of which a node has applied something."""
    checkpoint = int(control["Latest checkpoint's TimeLineID"])
    return max(checkpoint, int(control["Min recovery ending loc's timeline"]))


def forks(history: str) -> dict[int, str]:
    """Return the position at which a history file leaves each earlier timeline.

    After a PITR to before a failover, the file still gives the earlier timelines the ends that they
    had. None of them goes beyond the lowest end that follows it.
    """
    rows = FORK.findall(history)
    positions = [position for _, position in rows]
    return {
        int(timeline): min(positions[rank:], key=lsn) for rank, (timeline, _) in enumerate(rows)
    }


def has_commits_after(
    reader: Confined, control: Mapping[str, str], timeline: int, fork: str | None
) -> bool:
    """Tell whether a node has, or may have, commits after the fork; None is an unknown fork."""
    if fork is None:
        return True
    arguments = ("sh", str(timeline), fork)
    seen = reader.run("sh", "-c", FIRST_COMMIT, *arguments, seconds=data_volumes.SECONDS)
    if seen.startswith("desc:"):
        return True
    # The WAL that follows the fork is also missing on a node that has never reached it.
    return bool(seen) and lsn(control["Latest checkpoint location"]) > lsn(fork)


def diverged(readers: Mapping[str, Confined], strays: Callable[[], Collection[int]]) -> list[str]:
    """Return the nodes that have commits outside the history of the latest timeline.

    ``strays`` gives the timelines that never held the leader lock, which do not count.
    """
    controls = {node: control_data(reader) for node, reader in readers.items()}
    timelines = {node: reached_timeline(control) for node, control in controls.items()}
    if len({*timelines.values()}) <= 1:
        return []
    ignored = strays()
    timelines = {node: number for node, number in timelines.items() if number not in ignored}
    latest = max(timelines.values(), default=0)
    ends = _history((readers[node] for node in timelines if timelines[node] == latest), latest)
    return [
        node
        for node, number in timelines.items()
        if number < latest
        and has_commits_after(readers[node], controls[node], number, ends.get(number))
    ]


def _history(readers: Iterable[Confined], timeline: int) -> dict[int, str]:
    """Return the forks of a timeline, from the first node that has its history file."""
    path = f"{PGDATA}/pg_wal/{timeline:08X}.history"
    for reader in readers:
        if found := forks(reader.run("sh", "-c", READ_IF_PRESENT, "sh", path)):
            return found
    return {}
