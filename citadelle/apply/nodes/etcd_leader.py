"""Where etcd's leader should be: with the preferred datacentre, and not in the primary's rack.

``etcdN`` and ``pgN`` of one datacentre are taken for two machines of one rack. A rack that takes
both leaders away at once costs an election of etcd, which gives the dead primary's lease its full
length again (etcd 3.5, ``lessor.Promote``), before the standby may be promoted.
"""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, wait_until
from citadelle.clients.etcd import Etcd, as_root
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.observe.diagnosis import better_etcd_leader

# The target catches up with the log first: one election timeout (config/etcd), and two slow cores.
TRANSFER_SECONDS = 10.0


def keep_apart(cluster: Cluster, steps: Steps) -> None:
    """Move etcd's leadership where it should be, if it is not.

    A failure is told and stops no command: nothing that runs depends on the place.
    """
    problem = ""
    with steps.step("Leader etcd hors du rack du primaire"):
        try:
            _keep_apart(cluster)
        except CitadelleError as error:
            problem = str(error)
    if problem:
        console.print(f"[yellow]![/] Leader etcd laissé où il est : {plain(problem)}")


def _keep_apart(cluster: Cluster) -> None:
    primary = Patroni(cluster).leader()
    if primary and (
        target := better_etcd_leader(cluster.topology, primary, Etcd(cluster).members())
    ):
        lead(cluster, target)


def lead(cluster: Cluster, target: str) -> None:
    """Give the leadership to a member, unless it has it.

    Raises:
        CitadelleError: when there is no leader to take it from, or the member does not take it.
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
