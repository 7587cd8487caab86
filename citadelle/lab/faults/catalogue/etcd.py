"""Faults of etcd: losing a member, its leader with the primary, the quorum, or a member's data."""

from __future__ import annotations

from citadelle.apply.components import etcd_member
from citadelle.base.waiting import wait_until
from citadelle.clients.etcd import Etcd
from citadelle.lab.faults import containers, proofs
from citadelle.lab.faults.containers import pod
from citadelle.lab.faults.fault import FAILOVER_HOLD_SECONDS, Check, Fault, FaultContext
from citadelle.lab.faults.loads import IN_FLIGHT
from citadelle.model.cluster import Cluster

# The name of etcd's Prometheus metric.
LEARNER = "etcd_server_is_learner"
# An election (2 s without heartbeat, config/etcd/etcd.yml.j2) and Patroni's next rounds.
MEMBER_SECONDS = 10.0
# etcd's own election comes first: once or twice its timeout (config/etcd/etcd.yml.j2).
ELECTION_SECONDS = 4.0
# The write gap target when the etcd leader and the primary die together.
BOTH_GAP_SECONDS = 5.0
# Beyond Patroni's retry_timeout, below PgBouncer's query_wait_timeout (60 s): clients wait.
QUORUM_SECONDS = 20.0


def _leader(context: FaultContext) -> list[str]:
    return [context.etcd_leader]


def _leader_and_primary(context: FaultContext) -> list[str]:
    return [*pod(context.primary), context.etcd_leader]


def _quorum(context: FaultContext) -> list[str]:
    return [context.etcd_leader, context.etcd_followers[0]]


def _wipe(context: FaultContext) -> None:
    node = context.etcd_followers[0]
    containers.kill(context, node)
    context.wiped.add(node)
    etcd_member.wipe(context.cluster, node)


def _wiped(context: FaultContext) -> list[Check]:
    """Require that the member's volume has lost its WAL."""
    node = context.etcd_followers[0]

    def missing() -> str | None:
        has_data = etcd_member.has_data(context.cluster, node)
        return f"{node} a encore ses données" if has_data else None

    return [Check(missing, during=True)]


def rejoin(context: FaultContext) -> None:
    """Bring back every member that was wiped; one that has data and a vote is only started."""
    for node in sorted(context.wiped):
        # Ask the other members, because a learner does not answer membership requests.
        others = [other for other in context.cluster.etcd if other not in context.wiped]
        if etcd_member.has_data(context.cluster, node):
            etcd_member.set_initial_cluster(context.cluster, node, "new", context.cluster.etcd)
            containers.revive(context)
            if not _is_learner(context.cluster, node):
                continue
        etcd_member.replace(context.cluster, node, etcd_member.root_client(context.cluster, others))


def _is_learner(cluster: Cluster, node: str) -> bool:
    """Return whether the member is still a learner, because an earlier rejoin was interrupted."""
    client = Etcd(cluster, (node,))

    def silent() -> str | None:
        return None if client.counter(node, LEARNER) is not None else "muet"

    wait_until(silent, node, etcd_member.MEMBER_SECONDS, f"Voir « invoke logs --node {node} ».")
    return client.counter(node, LEARNER) == 1


FAULTS = (
    Fault(
        name="etcd-membre-tue",
        title="Membre d'etcd tué (son leader)",
        what="Le leader etcd tué (-9), c'est le pire des trois membres ; absent dix secondes.",
        inject=lambda context: containers.kill(context, *_leader(context)),
        restore=containers.revive,
        proof=proofs.ended(_leader),
        expectation="Pas de bascule : les deux autres élisent un leader, et Patroni passe à eux.",
        hold_seconds=MEMBER_SECONDS,
        promotes=False,
        max_gap_seconds=2,
        max_pooled_errors=IN_FLIGHT,
    ),
    Fault(
        name="etcd-chef-et-primaire-tues",
        title="Leader etcd et pod du primaire tués ensemble",
        what="Les deux tués (-9) d'un coup ; absents douze secondes.",
        inject=lambda context: containers.kill(context, *_leader_and_primary(context)),
        restore=containers.revive,
        proof=proofs.ended(_leader_and_primary),
        expectation="Comme le pod tué, une fois qu'etcd s'est donné un autre leader.",
        hold_seconds=FAILOVER_HOLD_SECONDS + ELECTION_SECONDS,
        max_gap_seconds=BOTH_GAP_SECONDS,
        max_pooled_errors=IN_FLIGHT,
        promotes=True,
        succeeded=True,
    ),
    Fault(
        name="etcd-quorum-perdu",
        title="Quorum d'etcd perdu, puis revenu",
        what="Deux membres sur trois tués (-9), dont le leader, puis relancés.",
        inject=lambda context: containers.kill(context, *_quorum(context)),
        restore=containers.revive,
        proof=proofs.ended(_quorum),
        expectation="Le primaire se rétrograde : aucune écriture tant que le quorum manque.",
        hold_seconds=QUORUM_SECONDS,
        promotes=True,
    ),
    Fault(
        name="etcd-membre-efface",
        title="Membre d'etcd effacé, puis revenu au quorum",
        what="Un suiveur tué, ses données effacées ; le quorum l'oublie, puis le reprend.",
        inject=_wipe,
        restore=rejoin,
        proof=_wiped,
        expectation="Pas de bascule : le membre recopie ses données, authentification comprise.",
        hold_seconds=MEMBER_SECONDS,
        promotes=False,
        max_gap_seconds=2,
        max_pooled_errors=IN_FLIGHT,
    ),
)
