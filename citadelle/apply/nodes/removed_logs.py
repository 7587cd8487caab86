"""Give the logs of a node that leaves, with their audit trail, to a node that stays.

They go into the journal of the first PostgreSQL node, so the server of the removed node may go too.
Its keeper deletes them after LOG_DAYS, and `invoke trace` reads them (docker/log/removed.py).
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator

from citadelle.apply.nodes import disk_moves
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff import disk_volumes
from citadelle.clients.oneoff.disk_volumes import COPY, ENGINE, MOUNT_POINT, Store
from citadelle.clients.oneoff.volume_transfer import Transfer
from citadelle.deploy import disk_checks
from citadelle.model.cluster import Cluster
from citadelle.shared.log_paths import REMOVED

ADD_TO_JOURNAL = shell.load(__file__, "add_to_journal.sh")
LIST_FILES = ("find", MOUNT_POINT, "-type", "f", "-printf", r"%P %s %T@\n")


def volumes(cluster: Cluster, node: str) -> Iterator[tuple[Store, str]]:
    """Yield a node's log and its journal, wherever they are."""
    for machine in cluster.topology.machines:
        store = disk_volumes.store(cluster, machine)
        for volume in sorted({f"log-{node}", f"journal-{node}"} & store.locations().keys()):
            yield store, volume


def _with_files(cluster: Cluster, node: str) -> Iterator[tuple[Store, str]]:
    """Yield those volumes, except one whose disk is empty; raise if a disk is not mounted."""
    for store, volume in volumes(cluster, node):
        if location := store.locations()[volume]:
            seen = store.survey(location)
            if not seen.mounted:
                raise CitadelleError(
                    f"La trace d'audit de {node} est sur {location} ({store.machine.name}), qui "
                    "n'est pas monté : montez-le. S'il est perdu, remettez la ligne de ce nœud "
                    f"sans ce disque, lancez « invoke disks.accept {node} », puis retirez-le."
                )
            if not seen.folders.get(volume):
                continue
        yield store, volume


def _destination(cluster: Cluster) -> tuple[str, Store]:
    keeper = cluster.pg[0]
    return keeper, disk_volumes.store(cluster, cluster.topology.machine(keeper))


def check(cluster: Cluster, node: str) -> None:
    """Raise CitadelleError unless a node's logs can be read, and there is room for them."""
    size = sum(store.measure(volume)[0] for store, volume in _with_files(cluster, node))
    if size:
        keeper, target = _destination(cluster)
        disk_checks.require_room(target, [(f"trace-{keeper}", ENGINE, size)])


def hand_over(cluster: Cluster, node: str, report: Callable[[str], None]) -> None:
    """Put a verified copy of a stopped node's logs in the journal of a node of ``cluster``."""
    keeper, target = _destination(cluster)
    name = f"trace-{keeper}"
    for store, volume in _with_files(cluster, node):
        files = sorted(store.mounting(volume, read_only=True).run(*LIST_FILES).splitlines())
        if not files:
            continue
        # The same files get the same name, so a command that is run again adds no line twice.
        digest = hashlib.sha256("\n".join(files).encode()).hexdigest()[:12]
        # An interrupted command may have left this volume without its folder.
        disk_volumes.delete(cluster, target.machine, [COPY + name])
        disk_moves.add_copy(cluster, target, name, ENGINE)
        Transfer(store, volume, target, COPY + name).finish(report)
        folder = f"/{REMOVED}/{volume}-{digest}"
        target.rename(ENGINE, COPY + name, f"journal-{keeper}", ADD_TO_JOURNAL, into=folder)
        disk_volumes.delete(cluster, target.machine, [COPY + name])
