"""Planned operations played as faults; pooled clients must see no error."""

from __future__ import annotations

from citadelle.apply import executor
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan.rollout import Scope
from citadelle.apply.switchover import switchover
from citadelle.base.progress import Steps
from citadelle.lab.faults import containers, proofs
from citadelle.lab.faults.fault import REBUILD_SECONDS, Fault, FaultContext

# The write gap target of a switchover, and of each node of a rolling restart.
PLANNED_GAP_SECONDS = 3.0


def _switch_over(context: FaultContext) -> None:
    outcome = switchover.run(context.cluster, Steps(), discard_unlogged=True)
    context.notes += [outcome.problem] if outcome.problem else []


def _roll(context: FaultContext) -> None:
    operation = OperationContext(context.cluster, discard_unlogged=True)
    executor.run(operation, Scope(force=True))
    context.notes += operation.notes


def _rolled(context: FaultContext) -> list[str]:
    cluster = context.cluster
    return [*cluster.etcd, *cluster.pg, *cluster.haproxy, *cluster.pgbouncer]


FAULTS = (
    Fault(
        name="bascule-planifiee",
        title="Bascule planifiée",
        what="« invoke switchover » vers le réplica synchrone.",
        inject=_switch_over,
        restore=containers.revive,
        proof=proofs.leader_changed,
        expectation="Les clients du pooler attendent un instant et ne voient aucune erreur.",
        max_gap_seconds=PLANNED_GAP_SECONDS,
        max_pooled_errors=0,
        promotes=True,
        succeeded=False,
    ),
    Fault(
        name="redemarrage-tournant",
        title="Redémarrage tournant de tous les nœuds",
        what="« invoke roll » : etcd, réplicas, primaire après bascule, HAProxy, PgBouncer.",
        inject=_roll,
        restore=containers.revive,
        proof=proofs.ended(_rolled),
        expectation="Chaque nœud ne coûte qu'une attente aux clients du pooler, sans erreur.",
        deadline_seconds=REBUILD_SECONDS,
        max_gap_seconds=PLANNED_GAP_SECONDS,
        max_pooled_errors=0,
        promotes=True,
        succeeded=False,
    ),
)
