"""Keep etcd's leader in the preferred datacentre, and out of the primary's rack."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, wait_until
from citadelle.clients.etcd import Etcd, as_root
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.observe.diagnosis import better_etcd_leader

# The target first catches up with the Raft log: one election timeout (config/etcd), on slow cores.
TRANSFER_SECONDS = 10.0


def place_leader(cluster: Cluster, steps: Steps) -> None:
    """Move etcd's leader to the preferred datacentre and out of the primary's rack, if needed.

    ``etcdN`` and ``pgN`` of one datacentre are assumed to share a rack. Losing both leaders at once
    forces an etcd election, which renews the dead primary's lease in full (etcd 3.5,
    ``lessor.Promote``) and so delays the failover.

    A failure only prints a warning, because nothing that runs depends on where the leader is.
    """
    problem = ""
    with steps.step("Leader etcd hors du rack du primaire"):
        try:
            _place_leader(cluster)
        except CitadelleError as error:
            problem = str(error)
    if problem:
        console.print(f"[yellow]![/] Leader etcd laissé où il est : {plain(problem)}")


def _place_leader(cluster: Cluster) -> None:
    primary = Patroni(cluster).leader()
    if primary and (
        target := better_etcd_leader(cluster.topology, primary, Etcd(cluster).members())
    ):
        transfer_leadership(cluster, target)


def transfer_leadership(cluster: Cluster, target: str) -> None:
    """Transfer etcd's leadership to a member, unless it is already the leader.

    Raises:
        CitadelleError: if etcd has no leader, or the member does not become the leader.
    """
    etcd = Etcd(cluster)
    leader = next((m.name for m in etcd.members() if m.leader), None)
    if leader is None:
        raise CitadelleError("etcd n'a pas de leader : voir « invoke status ».")
    if leader == target:
        return
    as_root(cluster).move_leader(leader, target)

    def missing() -> str | None:
        return None if etcd.member(target).leader else f"{target} ne mène pas encore"

    wait_until(missing, "Leader etcd", TRANSFER_SECONDS)
