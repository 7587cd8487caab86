"""Check the disks declared in machines.yml against the engines' volumes, and create new volumes.

The engine's volume says where the data is; machines.yml only says where it should be. No data is
moved here.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff import disk_volumes, prune_guard
from citadelle.clients.oneoff.confined import labels
from citadelle.clients.oneoff.disk_volumes import COPY, ENGINE, SWITCH, DiskSurvey, Store
from citadelle.model.cluster import Cluster
from citadelle.model.topology.disk_layout import devices, is_wal, node_of, paths
from citadelle.model.topology.inventory import DISKS, Machine, kind_of, refusal

# A disk needs more than the files' size: blocks are allocated whole, and the node keeps writing.
MARGIN = 1.1
REMOUNT = "montez-le, puis « invoke start » (disque perdu : « invoke disks.accept {} »)"


@dataclass(frozen=True)
class Move:
    """A volume that must move. For a WAL volume, ENGINE means inside the data directory."""

    volume: str
    source: str
    target: str

    @property
    def node(self) -> str:
        """The node that owns the volume."""
        return node_of(self.volume)

    def shown(self, place: str) -> str:
        """Describe the source or the target location, in French."""
        return place or ("avec les données" if is_wal(self.volume) else "stockage de Docker")


def movable(cluster: Cluster, machine: Machine) -> list[str]:
    """Return a machine's volumes that may have their own disk, each node's data volume first."""
    nodes = (node for node in cluster.topology.inventory.nodes if node.machine == machine.name)
    return [
        f"{part}-{node.name}"
        for node in nodes
        for parts in DISKS.get(node.kind, {}).values()
        for part in parts
    ]


def moves(cluster: Cluster, machine: Machine, locations: Mapping[str, str]) -> list[Move]:
    """Return the moves that a machine needs, given the current location of each volume."""
    wanted, found = paths(cluster.topology), []
    for volume in movable(cluster, machine):
        target = wanted.get(volume, ENGINE)
        if volume in locations:
            if locations[volume] != target or (is_wal(volume) and not target):
                found.append(Move(volume, locations[volume], target))
        elif is_wal(volume) and target and f"data-{node_of(volume)}" in locations:
            found.append(Move(volume, ENGINE, target))
    return found


def pending(cluster: Cluster, silent: Collection[str] = ()) -> tuple[Move, ...]:
    """Return the pending moves of all machines but the ``silent`` (unreachable) ones."""
    machines = (one for one in cluster.topology.reachable if one.name not in silent)
    found = engine.each(
        machines, lambda m: moves(cluster, m, disk_volumes.store(cluster, m).locations())
    )
    return tuple(
        move for own in found.values() for move in own if cluster.topology.is_present(move.node)
    )


def absent(cluster: Cluster) -> dict[str, str]:
    """Return a French message for each node that has a volume on a missing disk."""
    found = {}
    for machine in cluster.topology.reachable:
        store = disk_volumes.store(cluster, machine)
        for volume, place in missing(cluster, store).items():
            node = node_of(volume)
            where = f"le disque {place} ({machine.name}) n'est pas monté, ou n'a plus {volume}"
            found[node] = f"{node} ne démarre pas : {where} ; {REMOUNT.format(node)}."
    return found


def missing(cluster: Cluster, store: Store) -> dict[str, str]:
    """Return a machine's volumes whose folder is missing from their disk."""
    own = movable(cluster, store.machine)
    locations = {
        volume: place for volume, place in store.locations().items() if place and volume in own
    }
    if not (locations and prune_guard.pod_image(store.cluster, store.machine)):
        return {}
    survey = cache(store.survey)
    return {v: place for v, place in locations.items() if v not in survey(place).folders}


def _refuse_wal_without_data(cluster: Cluster, store: Store, volumes: Collection[str]) -> None:
    """Raise CitadelleError if a node would get empty data beside a WAL disk that may have files.

    PostgreSQL's next start would delete that WAL (docker/postgres/disks.py).
    """
    for wal in filter(is_wal, movable(cluster, store.machine)):
        node = node_of(wal)
        if wal not in volumes or f"data-{node}" in volumes:
            continue
        location = store.locations().get(wal)
        if not location or not prune_guard.pod_image(store.cluster, store.machine):
            continue
        seen = store.survey(location)
        if not seen.mounted or seen.folders.get(wal):
            raise CitadelleError(
                f"Le volume data-{node} a disparu, mais pas le WAL de ces données : « invoke "
                f"disks.accept {node} » les reprend de leur disque, ou met ce WAL de côté."
            )


def check(cluster: Cluster) -> None:
    """Raise CitadelleError with every reason why a volume cannot go where machines.yml says.

    A machine that has no image yet is checked later, before its volumes are created.
    """
    problems: list[str] = []
    for machine in cluster.topology.reachable:
        store = disk_volumes.store(cluster, machine)
        locations = store.locations()
        moving = moves(cluster, machine, locations)
        new = {*movable(cluster, machine)} & paths(cluster.topology).keys() - locations.keys()
        # During an unfinished move the disks cannot be judged: `up` finishes it, then checks again.
        halfway = any(volume.startswith(SWITCH) for volume in locations)
        if not halfway:
            _refuse_wal_without_data(cluster, store, locations)
        if (moving or new) and not halfway and prune_guard.pod_image(cluster.name, machine):
            own = [*_obstacles(cluster, store, sorted(new), moving)]
            problems += own or _space_shortages(cluster, store, moving)
    _refuse(problems)


def require(cluster: Cluster, store: Store, new: Iterable[str], moving: Sequence[Move]) -> None:
    """Check the disks of some volumes again, just before they are created or moved."""
    _refuse([*_obstacles(cluster, store, new, moving)])


def _refuse(problems: Sequence[str]) -> None:
    if problems:
        raise CitadelleError("\n".join(dict.fromkeys(problems)))


def _obstacles(
    cluster: Cluster, store: Store, new: Iterable[str], moving: Sequence[Move]
) -> Iterator[str]:
    wanted = paths(cluster.topology)
    survey = cache(store.survey)
    moved = [move.volume for move in moving]
    for volume in (*new, *moved):
        path = wanted.get(volume)
        if not path:
            continue
        if reason := unfit(cluster, volume, path, survey(path)):
            yield reason
    for move in moving:
        if move.source and move.volume not in survey(move.source).folders:
            advice = REMOUNT.format(move.node)
            yield f"{move.volume} est sur {move.source}, qui n'est pas monté : {advice}."


def unfit(cluster: Cluster, volume: str, path: str, seen: DiskSurvey, *, own: bool = False) -> str:
    """Return why a path cannot receive a volume, or ""; with ``own``, it may already hold it."""
    node = cluster.topology.inventory.node(node_of(volume))
    if not seen.mounted:
        text = "aucun disque n'y est monté ; il faut le point de montage lui-même (« findmnt »)"
    elif seen.others:
        text = f"il contient d'autres données ({', '.join(seen.others[:3])}) ; il le faut vide"
    elif seen.folders.get(volume) and not own:
        text = (
            f"{cluster.name}/{volume} s'y trouve déjà, et n'est pas en service. Effacez ce dossier "
            f"s'il est périmé ; si ce sont les bonnes données : « invoke disks.accept {node.name} »"
        )
    else:
        return ""
    return refusal(node.line, f"{node.name}, {path} sur {node.machine} : {text}")


def _space_shortages(cluster: Cluster, store: Store, moving: Iterable[Move]) -> Iterator[str]:
    """Yield a message for each target that lacks the free space for the volumes moving to it."""
    copies = []
    for move in moving:
        data, place, wal = f"data-{move.node}", move.target, is_wal(move.volume)
        if wal and not place:
            place = paths(cluster.topology).get(data, ENGINE)
        source = (data, "/pgdata/pg_wal") if wal and not move.source else (move.volume, "")
        copies.append((move.volume, place, store.measure(*source)[0]))
    return _shortages(store, copies)


def require_room(store: Store, copies: Iterable[tuple[str, str, int]]) -> None:
    """Raise CitadelleError unless there is room for these volumes, given with place and size."""
    _refuse([*_shortages(store, copies)])


def _shortages(store: Store, copies: Iterable[tuple[str, str, int]]) -> Iterator[str]:
    needed: Counter[str] = Counter()
    free = {}
    for volume, place, size in copies:
        copied, free[place] = store.measure_disk(place, COPY + volume)
        needed[place] += int(size * MARGIN) - copied
    for place, size in needed.items():
        if size > free[place]:
            yield (
                f"{place or 'Stockage de Docker'} ({store.machine.name}) : {free[place] >> 20} Mio "
                f"libres, {size >> 20} nécessaires. Faites de la place (« invoke disks.forget »)."
            )


def create(cluster: Cluster, machine: Machine, known: Collection[str]) -> None:
    """Create a machine's missing volumes that have their own disk, and the gauge volumes.

    If a node already has data, its WAL volume starts empty: PostgreSQL ignores it until the node's
    WAL is moved.
    """
    topology, store = cluster.topology, disk_volumes.store(cluster, machine)
    volumes = [name.removeprefix(store.name("")) for name in known]
    _refuse_switch(volumes)
    _refuse_wal_without_data(cluster, store, volumes)
    wanted = paths(topology)
    bound = devices(topology)
    own = [volume for volume in bound if topology.machine(node_of(volume)) == machine]
    new = [volume for volume in own if store.name(volume) not in known]
    if not new:
        return
    require(cluster, store, new, [])
    for volume in new:
        if volume not in wanted:
            engine.volumes.create(store.name(volume), labels(cluster), bound[volume])
        else:
            later = is_wal(volume) and store.name(f"data-{node_of(volume)}") in known
            disk_volumes.add(cluster, machine, volume, ENGINE if later else wanted[volume])


def _refuse_switch(volumes: Iterable[str]) -> None:
    if begun := [v.removeprefix(SWITCH) for v in volumes if v.startswith(SWITCH)]:
        raise CitadelleError(f"Le déplacement de {begun[0]} est inachevé : « invoke up » le finit.")


def refuse_unfinished(cluster: Cluster, containers: Collection[str], *, wal: bool = True) -> None:
    """Raise CitadelleError if a disk move would leave new containers with incomplete data."""
    all_nodes = [name.partition("-")[0] for name in containers]
    nodes = {node for node in all_nodes if kind_of(node) in DISKS}
    for machine in {*map(cluster.topology.machine, nodes)}:
        locations = disk_volumes.store(cluster, machine).locations()
        _refuse_switch(volume for volume in locations if node_of(volume) in nodes)
        for move in moves(cluster, machine, locations):
            if wal and move.node in containers and leaves_wal(move):
                raise CitadelleError(
                    f"Le WAL de {move.node} est encore sur {move.source} : « invoke up » le ramène."
                )


def leaves_wal(move: Move) -> bool:
    """Tell whether the node's next containers would no longer mount the WAL that it uses."""
    return is_wal(move.volume) and bool(move.source) and not move.target
