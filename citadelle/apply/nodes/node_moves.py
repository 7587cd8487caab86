"""Move the repository or a monitoring node to another server, with its data.

The volumes are copied while the node runs, then once more after it has stopped; the WAL waits on
the PostgreSQL nodes meanwhile. The verified copies replace the volumes as in a move between disks.
The former files are renamed, and kept until `invoke disks.forget`. The plan then adds the node.
"""

from __future__ import annotations

import time
from functools import partial

from citadelle.apply.nodes import disk_moves
from citadelle.apply.nodes.disk_moves import Report
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, warn
from citadelle.clients import engine
from citadelle.clients.oneoff import disk_volumes, prune_guard
from citadelle.clients.oneoff.confined import labels
from citadelle.clients.oneoff.disk_volumes import COPY, DEPARTURE, ENGINE, FORMER, RETIRE, Store
from citadelle.clients.oneoff.volume_transfer import Transfer
from citadelle.deploy import disk_checks, placement
from citadelle.model.cluster import Cluster
from citadelle.model.topology.disk_layout import paths

# A restore drill erases its copy when it is stopped (docker/compose.yaml.j2).
STOP_SECONDS = 60
# A long pass leaves much that is new, so the node only stops after a short one, or after this many.
SHORT_PASS_SECONDS, MOST_PASSES = 120, 5


def run(cluster: Cluster, steps: Steps) -> None:
    """Carry out every pending move, including one that was interrupted."""
    while moves := placement.misplaced(cluster):
        node, old = moves[0].node, disk_volumes.store(cluster, moves[0].machine)
        new = disk_volumes.store(cluster, cluster.topology.machine(node))
        if moves[0].carries_data:
            title = f"{node} : copie de {old.machine.name} vers {new.machine.name}"
            with steps.step(title) as report:
                _carry(cluster, node, old, new, report)
        with steps.step(f"{node} : arrêt sur {old.machine.name}, où ses fichiers sont gardés"):
            _retire(cluster, old, node, was_copied=moves[0].carries_data)


def _carry(cluster: Cluster, node: str, old: Store, new: Store, report: Report) -> None:
    """Give the new machine the node's volumes; if a copy fails, the node goes on where it was."""
    held = old.locations()
    wanted = paths(cluster.topology)
    targets = {name: wanted.get(name, ENGINE) for name in placement.volumes(node) if name in held}
    containers = engine.containers.find(*placement.containers_on(cluster, old.machine, node))
    for container in containers:
        if not container.lasting:
            raise CitadelleError(
                f"{container.name} emploie le dépôt sur {old.machine.name}. Remettez-y {node} dans "
                "machines.yml, lancez « invoke restore.drop », puis déplacez-le."
            )
    _prepare_copies(cluster, old, new, targets)
    transfers = [Transfer(old, volume, new, COPY + volume) for volume in targets]
    for _ in range(MOST_PASSES):
        started = time.monotonic()
        for transfer in transfers:
            transfer.catch_up(partial(_report_on, report, transfer.volume))
        if time.monotonic() - started < SHORT_PASS_SECONDS:
            break
    running = [container.name for container in containers if container.running]
    try:
        engine.containers.stop(*running, grace=STOP_SECONDS)
        for transfer in transfers:
            transfer.finish(partial(_report_on, report, transfer.volume))
    except BaseException:
        with ignoring(CitadelleError):
            # The other containers join the pause container's network, so it starts first.
            engine.containers.start(*[name for name in running if name.endswith("-net")])
            engine.containers.start(*running)
        raise
    _retire(cluster, new, node, was_copied=False)
    for volume, location in targets.items():
        disk_moves.adopt(cluster, new, volume, location)


def _report_on(report: Report, volume: str, text: str) -> None:
    report(f"{volume}, {text}")


def _prepare_copies(cluster: Cluster, old: Store, new: Store, targets: dict[str, str]) -> None:
    """Create the volumes that receive the copies, if their disks are fit and have the room."""
    present = new.locations()
    disk_checks.require(cluster, new, [volume for volume in targets if volume not in present], [])
    # Under an empty mount point, the copies would fill the root disk.
    for location in {*targets.values()} - {ENGINE}:
        if not new.survey(location).mounted:
            raise CitadelleError(
                f"{location} ({new.machine.name}) n'est pas monté : montez-le, puis « invoke up »."
            )
    sizes = {volume: old.measure(volume)[0] for volume in targets}
    disk_checks.require_room(new, [(v, targets[v], size) for v, size in sizes.items()])
    for volume, location in targets.items():
        disk_moves.add_copy(cluster, new, volume, location)


def _retire(cluster: Cluster, store: Store, node: str, *, was_copied: bool) -> None:
    """Remove a node from a machine, where its data stay under other names.

    An empty volume records the departure, so that another command can finish it.
    """
    record = DEPARTURE + node
    if record not in store.locations():
        history = "copied" if was_copied else "own"
        store.create(record, ENGINE, labels(cluster, stamp=disk_moves.stamp(), history=history))
    marks = store.marks(record)
    containers = placement.containers_on(cluster, store.machine, node)
    prune_guard.protect(cluster, store.machine, stopping=True)
    engine.containers.stop(*containers, grace=STOP_SECONDS)
    engine.containers.remove(*containers)
    for volume in placement.volumes(node):
        if volume in store.locations():
            _keep_files(cluster, store, volume, marks["stamp"], marks["history"])
    # These hold the node's keys, or files that it makes again.
    rest = [
        volume
        for volume in store.locations()
        if node in volume.split("-") and not volume.startswith((FORMER, COPY, DEPARTURE))
    ]
    disk_volumes.delete(cluster, store.machine, rest)
    disk_volumes.delete(cluster, store.machine, [record])


def _keep_files(cluster: Cluster, store: Store, volume: str, stamp: str, history: str) -> None:
    """Move a volume's files to a volume that no container mounts, then remove the empty one."""
    location = store.locations()[volume]
    former = f"{FORMER}{stamp}-{volume}"
    if location and not store.survey(location).mounted:
        warning = f"{location} ({store.machine.name}) n'est pas monté : {volume} y reste tel quel."
        warn(warning)
    elif former in store.locations() or (
        placement.is_mounted(store, volume) and store.measure(volume)[0]
    ):
        store.create(former, location, labels(cluster, history=history))
        store.make(former, location)
        prune_guard.protect(cluster, store.machine, stopping=True)
        store.rename(location, volume, former, RETIRE)
    prune_guard.protect(cluster, store.machine, stopping=True, but=[store.name(volume)])
    engine.volumes.remove(store.name(volume))
