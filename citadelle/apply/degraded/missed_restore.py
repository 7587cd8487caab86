"""Keep a node that was absent during a restore from serving its data, and reset it when it returns.

The node is put in quarantine, and the value of its key says how far the restore has gone.
"""

from __future__ import annotations

from collections.abc import Iterable

from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine, etcd
from citadelle.clients.etcd import RESTORED, RESTORING
from citadelle.machines.data_volumes import CREATE_PGDATA, run_on_node
from citadelle.model.cluster import Cluster
from citadelle.observe.operations import restore_state
from citadelle.observe.operations.restore_state import FORMER, PENDING
from citadelle.shared.data_paths import PGDATA, RESTORE_RECORD
from citadelle.shared.etcd_keys import COPY_TIMES, HEALTH, QUARANTINE

SET_ASIDE = shell.load(
    __file__,
    "missed_restore.sh",
    pgdata=PGDATA,
    former=FORMER,
    pending=PENDING,
    record=RESTORE_RECORD,
)
# This is the value for a node that went away after the restore had set its data aside.
LOST_MIDWAY = f"{RESTORING}midway"


def begin(cluster: Cluster) -> None:
    """Put the absent nodes in quarantine, remembering the quarantine that each was already in."""
    held = etcd.read_keys(cluster).below(QUARANTINE)
    for node in cluster.pg:
        value = held.get(node, "")
        if cluster.topology.is_present(node):
            _write(cluster, node, _before_restore(value))
        elif not value.startswith(RESTORING):
            had_begun = restore_state.read(cluster).stage
            _write(cluster, node, LOST_MIDWAY if had_begun else RESTORING + value)


def require_cancellable(cluster: Cluster) -> None:
    """Raise CitadelleError if an absent node has data to put back: it may have the last commits."""
    for node in sorted({*cluster.pg} - {*cluster.topology.present(cluster.pg)}):
        value = etcd.read_keys(cluster).texts.get(QUARANTINE + node, "")
        if value == LOST_MIDWAY or not value.startswith(RESTORING):
            raise CitadelleError(
                f"{node} a disparu pendant la restauration, avec ses données d'avant. Relancez à "
                "son retour, ou reprenez-les du dépôt : « invoke restore --to dernier »."
            )


def release_cancelled(cluster: Cluster) -> None:
    """Undo `begin` after a cancelled restore; the caller has seen that none is in progress."""
    for node, value in etcd.read_keys(cluster).below(QUARANTINE).items():
        if value.startswith(RESTORING):
            _write(cluster, node, _before_restore(value))


def _before_restore(value: str) -> str:
    return "" if value == LOST_MIDWAY else value.removeprefix(RESTORING)


def remove_copies(cluster: Cluster, nodes: Iterable[str]) -> None:
    """Remove the containers that were restoring these nodes' data."""
    for node in nodes:
        engine.containers.remove(cluster.topology.container(f"{node}-restore"))


def _write(cluster: Cluster, node: str, value: str) -> None:
    if value:
        etcd.put_key(cluster, QUARANTINE + node, value)
    else:
        etcd.delete_keys(cluster, QUARANTINE + node)


def left_out(cluster: Cluster) -> list[str]:
    """Return the nodes that the restore in progress has done without, even if they are back."""
    held = etcd.read_keys(cluster).below(QUARANTINE)
    return [
        node
        for node in cluster.pg
        if held.get(node, "").startswith(RESTORING) or not cluster.topology.is_present(node)
    ]


def finish(cluster: Cluster) -> None:
    """Record that the restored data serve, so those of the nodes left out are abandoned."""
    for node in left_out(cluster):
        _write(cluster, node, RESTORED)


def reset_returned(cluster: Cluster, steps: Steps) -> None:
    """Set aside the data of the nodes that are back; they copy the primary once started."""
    topology, held = cluster.topology, etcd.read_keys(cluster).below(QUARANTINE)
    for node in topology.present(cluster.pg):
        if held.get(node) != RESTORED:
            continue
        with steps.step(f"{node} a manqué une restauration : ses données sont mises de côté"):
            for container in engine.containers.find(topology.container(node)):
                engine.containers.stop(container.name)
            remove_copies(cluster, [node])
            run_on_node(cluster, node, "\n".join([SET_ASIDE, CREATE_PGDATA]))
            etcd.delete_keys(cluster, QUARANTINE + node, COPY_TIMES + node, HEALTH + node)
