"""Give a returning site, before it starts, what was applied to the cluster without it."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from citadelle.apply.components import installation, reload
from citadelle.apply.degraded import withdrawn_access
from citadelle.apply.record import applied, applied_inputs
from citadelle.base.progress import Steps, warn
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose, delivery, disk_checks, images
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import OPERATOR, Role
from citadelle.recovery.dr import assessment


def deliver(cluster: Cluster, steps: Steps, nodes: Sequence[str]) -> Sequence[str]:
    """Deliver these nodes' files and images, and return the nodes that got them.

    Nothing is delivered unless this workstation has the files that were last applied: a failback
    must not apply other changes.
    """
    topology = cluster.topology
    record = applied.read(cluster, assessment.remote_etcd_members(topology))
    if not record:
        return ()
    if different := applied_inputs.changes(record.inputs, applied_inputs.inputs(cluster)):
        warning = (
            f"Ce poste a des changements non appliqués ({', '.join(one.name for one in different)})"
            " : le centre revient avec ses anciens fichiers. Lancez « invoke up » aussitôt après."
        )
        warn(warning)
        return ()
    installation.ensure_images(cluster, steps)
    with steps.step("Livraison des fichiers au centre qui revient"):
        compose.write(cluster)
        machines = {topology.machine(node) for node in nodes}
        consumers = [one for one in topology.consumers if one.node in nodes]
        if topology.machine(OPERATOR.node) in machines:
            consumers.append(OPERATOR)
        delivery.deliver(cluster, images.name(topology, "pod"), consumers)
    return nodes


def recreate(cluster: Cluster, nodes: Collection[str]) -> None:
    """Replace these nodes' outdated containers, without starting them; `up` moves disks later."""
    if nodes:
        moving = {move.node for move in disk_checks.pending(cluster)}
        names = [c.name for c in cluster.topology.containers if c.node in {*nodes} - moving]
        compose.up(cluster, *names, alone=True, start=False)


def reload_returned(cluster: Cluster) -> None:
    """Reload the containers that came back by themselves, then open them to every account."""
    monitors = [one for one in cluster.topology.consumers if one.role is Role.WATCH]
    # The expiry alert has kept the dates of the lost site's certificates.
    delivery.deliver(cluster, images.name(cluster.topology, "pod"), monitors)
    reload.reload_files(cluster)
    withdrawn_access.release(cluster.topology, Patroni(cluster).require_leader())
