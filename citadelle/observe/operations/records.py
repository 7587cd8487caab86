"""Check the workstation's records of a takeover and of an upgrade against the cluster.

These files travel in vaults and in git, so they may describe an operation that has long ended.
"""

from __future__ import annotations

from enum import Enum, auto

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni, PatroniRole, PatroniState
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.observe.operations.dr_state import Takeover
from citadelle.observe.operations.upgrade_state import FORMER, TRASH, Change, Stage

ANSWER_SECONDS = 6
KEEPS_NOTHING = f"[ ! -e {FORMER} ] && [ ! -e {TRASH} ]"


class Verdict(Enum):
    """What the cluster says of a record."""

    # The operation is under way, or a machine that could show it does not answer.
    STANDS = auto()
    ENDED = auto()
    # The nodes that it concerns are gone or stopped, so only the operator can tell.
    UNKNOWN = auto()


def of_takeover(cluster: Cluster, takeover: Takeover) -> Verdict:
    """Judge a takeover. It has ended once the promoted node follows the site that was lost."""
    found, silent = containers.observe(cluster)
    if takeover.node not in found:
        return Verdict.STANDS if silent else Verdict.UNKNOWN
    topology, patroni = cluster.topology, Patroni(cluster)
    lost = [n for n in (*cluster.pg, *cluster.etcd) if topology.datacenter(n) == takeover.lost]
    is_fenced = any(found[node].restart_policy == "no" for node in lost if node in found)
    promoted = patroni.state(takeover.node)
    if is_fenced or promoted.get("role") == PatroniRole.PRIMARY:
        return Verdict.STANDS
    follows = (
        promoted.get("replication_state") == PatroniState.STREAMING and patroni.leader() in lost
    )
    if follows and takeover.finished:
        return Verdict.ENDED
    return Verdict.STANDS if silent else Verdict.UNKNOWN


def of_upgrade(cluster: Cluster, change: Change) -> Verdict:
    """Judge an upgrade. It has ended once every node replicates, and none keeps the former data."""
    if change.stage in (Stage.AHEAD, Stage.UNDONE):
        return Verdict.STANDS  # these two stages block nothing, and indexes may await a rebuild
    found, silent = containers.observe(cluster)
    if not found.keys() & {*cluster.pg}:
        return Verdict.STANDS if silent else Verdict.UNKNOWN
    patroni = Patroni(cluster)
    replicas = [one for one in patroni.members() if one.is_streaming]
    if len(replicas) == len(cluster.pg) - 1 and patroni.major() == cluster.settings.pg_major:
        with ignoring(CitadelleError):
            for node in {change.kept} & {*cluster.pg}:
                container = cluster.topology.container(node)
                engine.execute(container, "sh", "-c", KEEPS_NOTHING, seconds=ANSWER_SECONDS)
            return Verdict.ENDED
    return Verdict.STANDS
