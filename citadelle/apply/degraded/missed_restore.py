"""Keep a node that was absent during a restore from serving its data, and reset it when it returns.

The node is put in quarantine, and the value of its key says how far the restore has gone.
"""

from __future__ import annotations

from citadelle.base import shell
from citadelle.base.progress import Steps
from citadelle.clients import engine, etcd
from citadelle.clients.etcd import QUARANTINE, RESTORED, RESTORING
from citadelle.machines.data_volumes import CREATE_PGDATA, PGDATA, run_on_node
from citadelle.model.cluster import Cluster
from citadelle.observe.operations.restore_state import FORMER, PENDING, RECORD

SET_ASIDE = shell.load(
    __file__, "missed_restore.sh", pgdata=PGDATA, former=FORMER, pending=PENDING, record=RECORD
)


def begin(cluster: Cluster) -> None:
    """Put the absent nodes in quarantine, remembering the quarantine that each was already in."""
    held = etcd.read_keys(cluster).below(QUARANTINE)
    for node in cluster.pg:
        earlier = held.get(node, "").removeprefix(RESTORING)
        _write(cluster, node, earlier if cluster.topology.is_present(node) else RESTORING + earlier)


def release_cancelled(cluster: Cluster) -> None:
    """Undo `begin` after a cancelled restore; the caller has seen that none is in progress."""
    for node, value in etcd.read_keys(cluster).below(QUARANTINE).items():
        _write(cluster, node, value.removeprefix(RESTORING))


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
            run_on_node(cluster, node, "\n".join([SET_ASIDE, CREATE_PGDATA]))
            etcd.delete_keys(cluster, QUARANTINE + node, f"copies/{node}", f"health/{node}")
