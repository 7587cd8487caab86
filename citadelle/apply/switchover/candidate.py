"""Choose the standby that a switchover promotes, and say why it must not be promoted."""

from __future__ import annotations

import time
from collections.abc import Mapping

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

# What a synchronous standby may still have to replay: less than a second of work.
LAG_BYTES = 16 * 1024 * 1024
# For REPLAY_SECONDS after this file is touched, the monitor ends the queries that hold back replay
# (docker/monitor/readers.py).
END_READERS, REPLAY_SECONDS = "/run/patroni/switchover", 15
# Rows of Patroni's GET /cluster, by node.
Members = Mapping[str, MemberRow]


def caught_up(cluster: Cluster, leader: str, target: str) -> tuple[ClusterView, Members, str]:
    """Return the result of `poll_members`, after ending queries that delay the target's replay."""
    seen, members, chosen = poll_members(cluster, leader, target)
    row = members.get(chosen)
    is_synchronous = row is not None and row["role"] == PatroniRole.SYNC_STANDBY
    if cluster_problems(seen) or not is_synchronous or _low_lag(members[chosen]):
        return seen, members, chosen
    console.print(f"  {chosen} est en retard : qui y retient le rejeu perd sa session.")
    engine.execute(cluster.topology.container(chosen), "touch", END_READERS)
    return poll_members(cluster, leader, target, REPLAY_SECONDS)


def poll_members(
    cluster: Cluster, leader: str, target: str, seconds: float = 0
) -> tuple[ClusterView, Members, str]:
    """Return Patroni's view, its members and the target, once that has caught up or on timeout."""
    # Patroni's positions date from its last HA loop, so a WAL segment that was switched since then
    # looks like lag. Each backup switches two.
    seconds = seconds or cluster.settings.patroni_loop_wait + 1
    patroni, deadline = Patroni(cluster), time.monotonic() + seconds
    while True:
        seen = _cluster(patroni, leader)
        members = {row["name"]: row for row in seen["members"]}
        chosen = target or choose(cluster.topology, members)
        if chosen not in members or _low_lag(members[chosen]) or time.monotonic() > deadline:
            return seen, members, chosen
        time.sleep(waiting.POLL_SECONDS)  # until Patroni's next round


def _cluster(patroni: Patroni, leader: str) -> ClusterView:
    try:
        return patroni.cluster_view(leader)
    except (httpx.HTTPError, ValueError) as error:
        raise CitadelleError(
            f"{leader} ne répond plus ({error}) : voir « invoke status »."
        ) from None


def choose(topology: Topology, members: Members) -> str:
    """Return the best synchronous standby: preferred datacentre, then priority; "" if none.

    Patroni may still have a node that is being removed.
    """
    ready = [
        n for n in topology.pg if n in members and members[n]["role"] == PatroniRole.SYNC_STANDBY
    ]
    return min(ready, key=lambda n: (topology.is_remote(n), -topology.priority(n)), default="")


def _low_lag(row: MemberRow) -> bool:
    """Tell whether a node has almost nothing to receive or replay; an unknown lag is too much."""
    lags = (row.get("lag", 0), row.get("replay_lag", 0))
    return all(isinstance(lag, int) and lag <= LAG_BYTES for lag in lags)


def cluster_problems(seen: ClusterView) -> list[str]:
    """Return what in Patroni's GET /cluster keeps it from switching over, in French."""
    problems = []
    if seen.get("pause"):
        problems.append("Patroni est en pause (« patronictl resume » d'abord)")
    if seen.get("scheduled_switchover"):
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
    tags = row.get("tags", {})
    behind = (row.get("lag", 0), row.get("replay_lag", 0))
    lags = [size(lag) if isinstance(lag, int) else "? o" for lag in behind]
    found = {
        f"{node} n'est pas synchrone ({translate.role(row['role'])}) : des écritures acquittées "
        "pourraient y manquer": row["role"] != PatroniRole.SYNC_STANDBY,
        f"{node} ne réplique pas ({translate.state(row['state'])})": row["state"]
        != PatroniState.STREAMING,
        f"{node} est en retard : {lags[0]} à recevoir, {lags[1]} à rejouer (au plus "
        f"{size(LAG_BYTES)})": not _low_lag(row),
        f"{node} n'est jamais promu (priority: 0 ou nofailover)": topology.priority(node) == 0
        or bool(tags.get("nofailover")),
    }
    return [problem for problem, present in found.items() if present]
