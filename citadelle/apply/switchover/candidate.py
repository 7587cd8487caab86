"""Choose the standby that a switchover promotes, and say why it must not be promoted."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import NamedTuple

import httpx

from citadelle.base import waiting
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.progress import console
from citadelle.clients import engine
from citadelle.clients.patroni import (
    ClusterView,
    MemberRow,
    Patroni,
    PatroniRole,
    PatroniState,
)
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import translate
from citadelle.shared.markers import SWITCHOVER
from citadelle.shared.thresholds import REPLICA_LAG_BYTES

LAG_BYTES = REPLICA_LAG_BYTES.switchover
# For REPLAY_SECONDS after SWITCHOVER is touched, the monitor ends the queries that hold back replay
# (docker/monitor/readers.py).
REPLAY_SECONDS = 15
# Rows of Patroni's GET /cluster, by node.
Members = Mapping[str, MemberRow]


class Poll(NamedTuple):
    """What the primary last said of the cluster, and the node to promote ("" if there is none)."""

    view: ClusterView
    members: Members
    chosen: str


def caught_up(cluster: Cluster, leader: str, target: str) -> Poll:
    """Return the result of `poll_members`, after ending queries that delay the target's replay."""
    poll = poll_members(cluster, leader, target)
    row = poll.members.get(poll.chosen)
    if cluster_problems(poll.view) or row is None or row["role"] != PatroniRole.SYNC_STANDBY:
        return poll  # the switchover will be refused, so no reader must lose its session
    if _low_lag(row):
        return poll
    console.print(f"  {poll.chosen} est en retard : qui y retient le rejeu perd sa session.")
    engine.execute(cluster.topology.container(poll.chosen), "touch", SWITCHOVER)
    return poll_members(cluster, leader, target, REPLAY_SECONDS)


def poll_members(cluster: Cluster, leader: str, target: str, seconds: float = 0) -> Poll:
    """Return Patroni's view, its members and the target, once that has caught up or on timeout."""
    # Patroni's positions date from its last HA loop, so a WAL segment that was switched since then
    # looks like lag. Each backup switches two.
    seconds = seconds or cluster.settings.patroni_loop_wait + 1
    patroni = Patroni(cluster)
    deadline = time.monotonic() + seconds
    while True:
        view = _cluster_view(patroni, leader)
        members = {row["name"]: row for row in view["members"]}
        chosen = target or choose(cluster.topology, members)
        is_behind = chosen in members and not _low_lag(members[chosen])
        if not is_behind or time.monotonic() > deadline:
            return Poll(view, members, chosen)
        time.sleep(waiting.POLL_SECONDS)  # until Patroni's next round


def _cluster_view(patroni: Patroni, leader: str) -> ClusterView:
    try:
        return patroni.cluster_view(leader)
    except (httpx.HTTPError, ValueError) as error:
        raise CitadelleError(
            f"{leader} ne répond plus ({error}) : voir « invoke status »."
        ) from None


def choose(topology: Topology, members: Members) -> str:
    """Return the best synchronous standby: promotable, near, then by priority; "" if none.

    Patroni may still have a node that is being removed.
    """
    synchronous = [
        node
        for node in topology.pg
        if node in members and members[node]["role"] == PatroniRole.SYNC_STANDBY
    ]

    def rank(node: str) -> tuple[bool, bool, int]:
        is_barred = members[node].get("tags", {}).get("nofailover", False)
        return is_barred, topology.is_remote(node), -topology.priority(node)

    return min(synchronous, key=rank, default="")


def _low_lag(row: MemberRow) -> bool:
    """Tell whether a node has almost nothing to receive or replay; an unknown lag is too much."""
    lags = (row.get("lag", 0), row.get("replay_lag", 0))
    return all(isinstance(lag, int) and lag <= LAG_BYTES for lag in lags)


def cluster_problems(view: ClusterView) -> list[str]:
    """Return what in Patroni's GET /cluster keeps it from switching over, in French."""
    problems = []
    if view.get("pause"):
        problems.append("Patroni est en pause (« patronictl resume » d'abord)")
    if view.get("scheduled_switchover"):
        problems.append("une bascule est déjà programmée (« patronictl flush » d'abord)")
    return problems


def target_problems(topology: Topology, members: Members, leader: str, node: str) -> list[str]:
    """Return why this node must not be the next primary, in French."""
    if not node:
        return ["aucun réplica synchrone : lui seul a toutes les écritures acquittées"]
    if node not in members:
        return [f"{node} inconnu (nœuds : {', '.join(sorted(members))})"]
    if node == leader:
        return [f"{node} est déjà le primaire"]
    row = members[node]
    problems = []
    if row["role"] != PatroniRole.SYNC_STANDBY:
        problems.append(
            f"{node} n'est pas synchrone ({translate.role(row['role'])}) : des écritures "
            "acquittées pourraient y manquer"
        )
    if row["state"] != PatroniState.STREAMING:
        problems.append(f"{node} ne réplique pas ({translate.state(row['state'])})")
    if not _low_lag(row):
        to_receive = _format_lag(row.get("lag", 0))
        to_replay = _format_lag(row.get("replay_lag", 0))
        problems.append(
            f"{node} est en retard : {to_receive} à recevoir, {to_replay} à rejouer (au plus "
            f"{size(LAG_BYTES)})"
        )
    if topology.priority(node) == 0 or row.get("tags", {}).get("nofailover"):
        problems.append(f"{node} n'est jamais promu (priority: 0 ou nofailover)")
    return problems


def _format_lag(lag: int | str) -> str:
    return size(lag) if isinstance(lag, int) else "? o"
