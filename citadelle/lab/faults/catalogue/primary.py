"""Faults of the primary: its processes or its whole pod are killed, frozen or stopped."""

from __future__ import annotations

from citadelle.lab.faults import containers, processes, proofs
from citadelle.lab.faults.containers import pod
from citadelle.lab.faults.fault import (
    FAILOVER_HOLD_SECONDS,
    KILLED_GAP_SECONDS,
    SILENT_GAP_SECONDS,
    Check,
    Fault,
    FaultContext,
    overload_delay,
)
from citadelle.lab.faults.loads import IN_FLIGHT

# The write gap target without fast failover: the lease, an election and a promotion.
LEASE_GAP_SECONDS = 25.0
# How long a stopped machine stays away: the standby serves, the replicas follow it.
AWAY_SECONDS = 10.0


def _kill_postgres(context: FaultContext) -> None:
    processes.kill_postmaster(context.container(context.primary))


def _kill_patroni(context: FaultContext) -> None:
    context.touched.add(context.primary)
    processes.kill_patroni(context.container(context.primary))


def _orphan_postgres(context: FaultContext) -> None:
    containers.stop_init(context, context.primary)
    processes.kill_patroni(context.container(context.primary))


def _orphaned(context: FaultContext) -> list[Check]:
    """Require that Patroni's daemon is gone from a container that its stopped init keeps alive."""
    node = context.primary

    def missing() -> str | None:
        if not processes.init_is_stopped(context.container(node)):
            return f"l'init de {node} n'est pas figé"
        if processes.states(context.container(node), processes.PATRONI):
            return f"Patroni tourne encore sur {node}"
        return None

    return [Check(missing, during=True)]


def _freeze_patroni(context: FaultContext) -> None:
    context.touched.add(context.primary)
    context.frozen.add(context.primary)
    processes.freeze_patroni(context.container(context.primary))


FAULTS = (
    Fault(
        name="postgres-tue",
        title="PostgreSQL tué (-9) sur le primaire",
        what="kill -9 du processus père de PostgreSQL ; Patroni reste en vie.",
        inject=_kill_postgres,
        restore=containers.revive,
        proof=proofs.postgres_restarted,
        expectation="Patroni rend le verrou au tour suivant, le réplica synchrone est promu.",
        max_gap_seconds=4,
        max_pooled_errors=IN_FLIGHT,
        promotes=True,
    ),
    Fault(
        name="patroni-tue",
        title="Patroni tué (-9) sur le primaire",
        what="kill -9 du démon ; le conteneur finit avec lui, PostgreSQL compris, et redémarre.",
        inject=_kill_patroni,
        restore=containers.revive,
        proof=proofs.ended(proofs.primary),
        expectation="Le réplica lui succède avant qu'il revienne, sinon il reprend sa place.",
        max_gap_seconds=KILLED_GAP_SECONDS,
        max_pooled_errors=IN_FLIGHT,
    ),
    Fault(
        name="patroni-tue-postgres-vivant",
        title="Patroni tué (-9), PostgreSQL laissé en vie",
        what="init du conteneur arrêté (SIGSTOP), puis kill -9 du démon : PostgreSQL orphelin.",
        inject=_orphan_postgres,
        restore=containers.revive,
        proof=_orphaned,
        expectation="Le réplica lui succède ; l'orphelin n'acquitte plus rien.",
        hold_seconds=FAILOVER_HOLD_SECONDS,
        max_gap_seconds=KILLED_GAP_SECONDS,
        max_pooled_errors=IN_FLIGHT,
        promotes=True,
        succeeded=True,
        watched=True,
    ),
    Fault(
        name="patroni-gele",
        title="Patroni figé, puis réveillé",
        what="SIGSTOP du démon, PostgreSQL continue ; SIGCONT seize secondes plus tard.",
        inject=_freeze_patroni,
        restore=containers.revive,
        proof=proofs.stopped(proofs.primary, processes.PATRONI, "Patroni"),
        expectation="Le réplica lui succède ; au réveil, l'ancien passe par pg_rewind.",
        # PostgreSQL still commits, so the failover agent waits as for an overloaded one.
        hold_seconds=2 * FAILOVER_HOLD_SECONDS,
        max_gap_seconds=SILENT_GAP_SECONDS,
        max_pooled_errors=IN_FLIGHT,
        promotes=True,
        succeeded=True,
        watched=True,
    ),
)


def _pause(context: FaultContext) -> None:
    containers.pause(context, *pod(context.primary))


def _kill(context: FaultContext) -> None:
    containers.kill(context, *pod(context.primary))


def _kill_unwatched(context: FaultContext) -> None:
    context.touched.add(context.standby)
    context.frozen.add(context.standby)
    processes.freeze_failover_agent(context.container(context.standby))
    _kill(context)


def _stop(context: FaultContext) -> None:
    """Stop PostgreSQL's container first, since Patroni needs its gateway to hand over."""
    for name in pod(context.primary):
        containers.stop(context, name)


POD_FAULTS = (
    Fault(
        name="pod-gele",
        title="Pod du primaire figé, puis réveillé",
        what="Tous les processus du pod gelés ; au réveil, l'ancien se croit encore primaire.",
        inject=_pause,
        restore=containers.revive,
        proof=proofs.paused(proofs.primary_pod),
        expectation="Un seul primaire : l'ancien, réveillé, ne peut rien acquitter.",
        delay=overload_delay,
        hold_seconds=FAILOVER_HOLD_SECONDS,
        max_gap_seconds=SILENT_GAP_SECONDS,
        max_pooled_errors=IN_FLIGHT,
        promotes=True,
        succeeded=True,
    ),
    Fault(
        name="primaire-suspendu",
        title="Pod du primaire suspendu cinq secondes",
        what="Tous les processus du pod gelés, comme pendant un snapshot.",
        inject=_pause,
        restore=containers.revive,
        proof=proofs.paused(proofs.primary_pod),
        expectation="Pas de bascule, aucune session coupée.",
        hold_seconds=5,
        max_pooled_errors=0,
        promotes=False,
        succeeded=False,
    ),
    Fault(
        name="pod-tue",
        title="Pod du primaire tué (-9)",
        what="Patroni, PostgreSQL et passerelle tués ; le pod reste absent huit secondes.",
        inject=_kill,
        restore=containers.revive,
        proof=proofs.ended(proofs.primary_pod),
        expectation="Le réplica synchrone lui succède aussitôt.",
        hold_seconds=FAILOVER_HOLD_SECONDS,
        max_gap_seconds=KILLED_GAP_SECONDS,
        max_pooled_errors=IN_FLIGHT,
        promotes=True,
        succeeded=True,
    ),
    Fault(
        name="guetteur-fige",
        title="Agent de failover figé, puis pod du primaire tué (-9)",
        what="SIGSTOP du programme qui surveille le primaire, puis la même mort.",
        inject=_kill_unwatched,
        restore=containers.revive,
        proof=proofs.all_of(
            proofs.stopped(proofs.standby, processes.FAILOVER_AGENT, "l'agent de failover"),
            proofs.ended(proofs.primary_pod),
        ),
        expectation="Le bail décide, comme sans agent de failover.",
        hold_seconds=FAILOVER_HOLD_SECONDS,
        leased=True,
        max_gap_seconds=LEASE_GAP_SECONDS,
        max_pooled_errors=IN_FLIGHT,
        promotes=True,
        succeeded=False,
    ),
    Fault(
        name="pod-arrete",
        title="Pod du primaire arrêté proprement",
        what="Arrêt normal du nœud : Patroni arrête PostgreSQL et rend le verrou.",
        inject=_stop,
        restore=containers.revive,
        proof=proofs.ended(proofs.primary_pod),
        expectation="Le réplica est promu dès l'arrêt, sans attendre le bail.",
        hold_seconds=AWAY_SECONDS,
        max_gap_seconds=5,
        max_pooled_errors=IN_FLIGHT,
        promotes=True,
    ),
)
