"""Move the volumes of a stopped node to the disks that machines.yml describes.

The files are copied to a second volume and verified; until then the node can restart as it was. Its
containers are then removed, and an empty volume on the same engine records the move. From that
point, any later command can finish it. The former files are renamed, so that no node's volume ever
points to them again, and are kept until `invoke disks.forget`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from datetime import UTC, datetime
from functools import partial

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_progressing
from citadelle.clients import engine, etcd
from citadelle.clients.oneoff import disk_volumes, prune_guard
from citadelle.clients.oneoff.confined import labels, owned
from citadelle.clients.oneoff.disk_volumes import (
    COPY,
    ENGINE,
    FORMER,
    RENAME,
    RETIRE,
    SWITCH,
    Store,
)
from citadelle.clients.patroni import Patroni, PatroniState
from citadelle.deploy import delivery, disk_checks
from citadelle.deploy.disk_checks import Move
from citadelle.model.cluster import Cluster
from citadelle.model.topology.disk_layout import devices, is_wal, node_of, paths
from citadelle.observe import disks, node_progress
from citadelle.observe.operations import restore_state
from citadelle.shared.data_paths import DATA, FORMER_WAL, WAL_DISK

Report = Callable[[str], None]
# The wait goes on for as long as a standby's recovery advances.
FAILOVER_SECONDS = 120


def resume(cluster: Cluster, steps: Steps) -> bool:
    """Finish the moves interrupted after their copy was verified; tell whether there were any."""
    done = len(steps.durations)
    for machine in cluster.topology.reachable:
        store = disk_volumes.store(cluster, machine)
        for volume in [v.removeprefix(SWITCH) for v in store.locations() if v.startswith(SWITCH)]:
            with steps.step(f"{volume} : fin de son déplacement"):
                _finish(cluster, store, volume)
    return len(steps.durations) > done


def move_stopped(cluster: Cluster, steps: Steps, replaced: Collection[str] = ()) -> None:
    """Create the missing volumes, and move the volumes of the nodes that are not running.

    A node about to be ``replaced`` is moved even if it runs, when it could not start otherwise.
    """
    delivery.create_volumes(cluster)
    moves = disk_checks.pending(cluster)
    urgent = {m.node for m in moves if disk_checks.leaves_wal(m) and m.node in replaced}
    # Patroni keeps its container running while PostgreSQL fails to start on a full disk.
    waiting = {m.node for m in moves if m.node in replaced} - urgent
    urgent |= {
        node
        for node in waiting
        if Patroni(cluster).state(node).get("state") != PatroniState.RUNNING
    }
    urgent.update(on_full_disk(cluster, waiting))
    for node in dict.fromkeys(one.node for one in moves):
        # A restore in progress relies on the volumes as they were when it began.
        if node == restore_state.node(cluster) and restore_state.read(cluster).stage:
            continue
        if node in urgent or cluster.topology.container(node) not in _running(cluster, node):
            with steps.step(f"{node} : changement de disque") as report:
                move(cluster, node, report)


def on_full_disk(cluster: Cluster, nodes: Collection[str]) -> list[str]:
    """Return those of these nodes whose data disk is full, and which a checkpoint would crash."""
    if nodes:
        with ignoring(CitadelleError):  # etcd may not run yet
            keys = etcd.read_keys(cluster)
            return [node for node in nodes if disks.is_data_full(keys, node)]
    return []


def move_after_failover(cluster: Cluster, steps: Steps, node: str) -> None:
    """Move a full primary; raise CitadelleError if no standby replaces it first."""

    def still_leads() -> str | None:
        return "pas encore" if Patroni(cluster).leader() in (node, None) else None

    advice = (
        "Il faut un réplica synchrone qui ait de la place : relancez quand « invoke status » en "
        "montre un. Sinon, « invoke down » puis « invoke up » déplacent le primaire, avec une "
        "coupure."
    )
    with steps.step(f"Failover : le disque de {node} est plein"):
        marks = partial(node_progress.markers, cluster.topology)
        wait_progressing(still_leads, marks, "Failover", FAILOVER_SECONDS, advice)
    with steps.step(f"{node} : changement de disque") as report:
        move(cluster, node, report)


def move(cluster: Cluster, node: str, report: Report) -> None:
    """Stop a node and move its misplaced volumes; the containers that used them are removed.

    Raises:
        CitadelleError: if a copy fails; the node is then started again on its former disks.
    """
    store = disk_volumes.store(cluster, cluster.topology.machine(node))
    moves = [
        m for m in disk_checks.moves(cluster, store.machine, store.locations()) if m.node == node
    ]
    if not moves:
        return
    disk_checks.require(cluster, store, [], moves)
    present = _containers(cluster, node)
    running = _running(cluster, node)
    engine.containers.stop(*present)  # between two restarts, Podman shows one as stopped
    started = _started(present)
    try:
        _copy(cluster, store, moves, report)
        if _started(present) != started:
            raise CitadelleError(
                f"{node} a été relancé pendant la copie : « invoke up » la refait."
            )
    except BaseException:
        # Also start the gateway, which was stopped earlier, but never a server that was already
        # down.
        with ignoring(CitadelleError):
            served = cluster.topology.container(node) in running
            engine.containers.start(*(present if served else running))
        raise
    prune_guard.protect(cluster, store.machine, stopping=True)
    engine.containers.remove(*present)
    for one in moves:
        _begin(cluster, store, one)
        _finish(cluster, store, one.volume)
    if any(is_wal(one.volume) and one.target and not one.source for one in moves):
        _link_wal(cluster, store, node, report)


def _containers(cluster: Cluster, node: str) -> list[str]:
    """Return a node's existing containers, except its pause and import containers."""
    topology = cluster.topology
    present = owned(cluster, "container", [topology.machine(node)])
    names = (n for n in topology.services(node) if n not in (f"{node}-net", f"{node}-import"))
    return [name for name in map(topology.container, names) if name in present]


def _running(cluster: Cluster, node: str) -> list[str]:
    return [one.name for one in engine.containers.find(*_containers(cluster, node)) if one.running]


def _started(containers: Sequence[str]) -> list[datetime]:
    return [one.started for one in engine.containers.find(*containers)]


def _copy(cluster: Cluster, store: Store, moves: Sequence[Move], report: Report) -> None:
    """Make a verified copy of each volume at its new location."""
    node = moves[0].node
    engine.containers.remove(store.worker(node))
    ours = {
        *_containers(cluster, node),
        *prune_guard.find(store.cluster, store.ca, [store.machine]),
    }
    touched = [one.volume for one in moves]
    # The data volume has a symbolic link to the WAL, so moving the WAL touches it too.
    for volume in (*touched, *([f"data-{node}"] if any(map(is_wal, touched)) else ())):
        if others := sorted({*store.users(volume)} - ours):
            raise CitadelleError(
                f"{store.name(volume)} sert à {', '.join(others)} : supprimez ce conteneur "
                "(une copie restaurée : « invoke restore.drop »), puis « invoke up »."
            )
    # Move the WAL back into the data volume first, so that the copy of the data includes it.
    if any(map(disk_checks.leaves_wal, moves)):
        store.work("unlink", {f"data-{node}": DATA, f"wal-{node}": WAL_DISK}, report)
    for one in (one for one in moves if one.target or not is_wal(one.volume)):
        add_copy(cluster, store, one.volume, one.target)
        if one.source or not is_wal(one.volume):
            volumes = {one.volume: "/source", COPY + one.volume: "/copie"}
            store.work("copy", volumes, lambda text, v=one.volume: report(f"{v}, {text}"))  # type: ignore[misc]  # bound now


def add_copy(cluster: Cluster, store: Store, volume: str, location: str) -> None:
    """Create the volume that receives a copy; that of an interrupted move keeps its files."""
    copy = COPY + volume
    if store.locations().get(copy, location) != location:
        disk_volumes.delete(cluster, store.machine, [copy])  # it was for another location
    disk_volumes.add(cluster, store.machine, copy, location)
    prune_guard.protect(cluster, store.machine, stopping=True)


def adopt(cluster: Cluster, store: Store, volume: str, location: str) -> None:
    """Make a verified copy the volume itself, on a machine that does not have that volume."""
    marks = {"former": "", "move": datetime.now(UTC).isoformat(), "target": location}
    store.create(SWITCH + volume, ENGINE, labels(cluster, **marks))
    _finish(cluster, store, volume)


def stamp() -> str:
    """Return the present time, as it appears in the names of former volumes."""
    return f"{datetime.now(UTC):%Y%m%d-%H%M%S}"


def _former(cluster: Cluster, store: Store, volume: str, location: str) -> str:
    """Create the volume that will keep another volume's former files, and return its name."""
    name = f"{FORMER}{stamp()}-{volume}"
    # Create the volume before its directory, because the directory is found through it.
    store.create(name, location, labels(cluster))
    store.make(name, location)
    prune_guard.protect(cluster, store.machine, stopping=True)
    return name


def _begin(cluster: Cluster, store: Store, one: Move) -> None:
    """Record that the copy replaces the volume from now on."""
    wal = is_wal(one.volume)
    former = "" if wal and not one.source else _former(cluster, store, one.volume, one.source)
    marks = {"former": former, "move": datetime.now(UTC).isoformat()}
    marks |= {} if wal and not one.target else {"target": one.target}
    store.create(SWITCH + one.volume, ENGINE, labels(cluster, **marks))


def _finish(cluster: Cluster, store: Store, volume: str) -> None:
    """Complete a recorded move; each step may already have been done."""
    record = store.marks(SWITCH + volume)
    locations = store.locations()
    copy = COPY + volume
    target = record.get("target")
    if target and not store.survey(target).mounted:
        raise CitadelleError(f"{volume} va sur {target}, qui n'est plus monté : montez-le.")
    if volume not in locations or store.marks(volume).get("move") != record["move"]:
        former = record["former"]
        # A former disk that has failed since must not prevent the use of the copy.
        if former and (not locations[former] or store.survey(locations[former]).mounted):
            store.rename(locations[former], volume, former, RETIRE)
        prune_guard.protect(cluster, store.machine, stopping=True, but=[store.name(volume)])
        engine.volumes.remove(store.name(volume))
        if "target" in record:
            store.create(volume, record["target"], labels(cluster, move=record["move"]))
    if "target" in record:
        prune_guard.protect(cluster, store.machine, stopping=True)
        store.rename(record["target"], copy, volume, RENAME)
    # Remove the record last: no container is started while it exists.
    spent = [store.name(copy)] if "target" in record else []
    spent.append(store.name(SWITCH + volume))
    prune_guard.protect(cluster, store.machine, stopping=True, but=spent)
    for name in spent:
        engine.volumes.remove(name)


def _link_wal(cluster: Cluster, store: Store, node: str, report: Report) -> None:
    """Move the WAL to its new disk; if this is interrupted, PostgreSQL's next start finishes it."""
    data, wal = f"data-{node}", f"wal-{node}"
    store.work("link", {data: DATA, wal: WAL_DISK}, lambda text: report(f"{wal}, {text}"))
    location = store.locations()[data]
    former = _former(cluster, store, wal, location)
    store.rename(location, data, former, RENAME, f"/pgdata/{FORMER_WAL}")


def clean_up(cluster: Cluster) -> None:
    """Once all runs, protect only the volumes that no service uses, and drop stale disk gauges."""
    prune_guard.protect_everywhere(cluster)
    wanted = devices(cluster.topology)
    for machine in cluster.topology.reachable:
        store = disk_volumes.store(cluster, machine)
        for volume in store.locations():
            if volume.startswith("gauge") and volume not in wanted and not store.users(volume):
                engine.volumes.remove(store.name(volume))


def leftovers(store: Store) -> dict[str, str]:
    """Return the location of each volume that is set aside: former files and abandoned copies."""
    return {
        v: location for v, location in store.locations().items() if v.startswith((FORMER, COPY))
    }


def forget(cluster: Cluster) -> None:
    """Delete the volumes left by moves; raise CitadelleError while a node may still need them."""
    disk_checks.refuse_unfinished(cluster, cluster.topology.nodes)
    problems = list(disk_checks.absent(cluster).values())
    if problems:
        raise CitadelleError(f"{problems[0]} Rien n'a été supprimé.")
    for machine in cluster.topology.reachable:
        store = disk_volumes.store(cluster, machine)
        volumes = leftovers(store)
        for node in {*map(node_of, volumes)}:
            engine.containers.remove(store.worker(node))
        disk_volumes.delete(cluster, machine, volumes)


def accept(cluster: Cluster, node: str, confirmed: Callable[[list[str]], None]) -> None:
    """Recreate a node's lost volumes on its disks as they are now; no file is deleted.

    ``confirmed`` receives a French description of what each volume will contain.
    """
    store = disk_volumes.store(cluster, cluster.topology.machine(node))
    disk_checks.refuse_unfinished(cluster, [node], wal=False)
    wanted = paths(cluster.topology)
    lost = {*disk_checks.missing(cluster, store), *(wanted.keys() - store.locations())}
    data, wal = f"data-{node}", f"wal-{node}"
    wal_disk = store.locations().get(wal) or wanted.get(wal, ENGINE)
    if data not in store.locations() and _has_files(store, wal, wal_disk):
        lost.add(data)
    if not (own := {v: wanted.get(v, ENGINE) for v in sorted(lost) if node_of(v) == node}):
        raise CitadelleError(f"{node} a tous ses volumes : rien à accepter.")
    if cluster.topology.container(node) in _running(cluster, node):
        raise CitadelleError(f"{node} est en marche : rien à accepter.")
    effects = {volume: _accepted(cluster, store, volume, at) for volume, at in own.items()}
    # On empty data, PostgreSQL's next start would delete the WAL, which may not be archived.
    starts_empty = data in own and not _has_files(store, data, own[data])
    keeps_wal = starts_empty and _has_files(store, wal, wal_disk)
    if keeps_wal:
        effects[wal] = f"{wal} est mis de côté sur {wal_disk}, jusqu'à « invoke disks.forget »."
    confirmed([*effects.values()])
    prune_guard.protect(cluster, store.machine, stopping=True, but=[*map(store.name, own)])
    engine.containers.remove(*_containers(cluster, node))
    if keeps_wal:
        store.rename(wal_disk, wal, _former(cluster, store, wal, wal_disk), RENAME)
        store.make(wal, wal_disk)
        # Creating a former volume has protected all the others again.
        prune_guard.protect(cluster, store.machine, stopping=True, but=[*map(store.name, own)])
    for volume, location in own.items():
        if volume in store.locations():
            engine.volumes.remove(store.name(volume))
        if location or not is_wal(volume):
            disk_volumes.add(cluster, store.machine, volume, location)
    prune_guard.protect(cluster, store.machine)


def _has_files(store: Store, volume: str, location: str) -> bool:
    """Tell whether a dedicated disk has files of a volume."""
    return bool(location and store.survey(location).folders.get(volume))


def _accepted(cluster: Cluster, store: Store, volume: str, location: str) -> str:
    if location:
        seen = store.survey(location)
        if problem := disk_checks.unfit(cluster, volume, location, seen, own=True):
            raise CitadelleError(problem)
        if seen.folders.get(volume):
            return f"{volume} reprend ce que {location} contient."
    return f"{volume} repart VIDE ({location or 'stockage de Docker'})."
