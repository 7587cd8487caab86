"""Faults of the proxies: HAProxy, PgBouncer and the primary's gateway."""

from __future__ import annotations

from citadelle.lab.faults import containers, processes, proofs
from citadelle.lab.faults.fault import FROZEN_GAP_SECONDS, Check, Fault, FaultContext
from citadelle.lab.faults.loads import IN_FLIGHT
from citadelle.model.topology.roles import UID, Role

AWAY_SECONDS = 10.0
# Beyond `hard-stop-after` (60 s, config/haproxy/haproxy.cfg.j2), when old sessions are cut.
RELOAD_SECONDS = 65.0


def _kill_balancer(context: FaultContext) -> None:
    """Kill the first HAProxy, which clients prefer."""
    containers.kill(context, context.cluster.haproxy[0])


def _reload_balancer(context: FaultContext) -> None:
    processes.reload_haproxy(context.container(context.cluster.haproxy[0]))


def _reloaded(context: FaultContext) -> list[Check]:
    """Require that another worker answers on the load balancer's socket."""
    node = context.cluster.haproxy[0]
    before = processes.haproxy_worker(context.container(node))

    def missing() -> str | None:
        now = processes.haproxy_worker(context.container(node))
        return f"{node} n'a pas changé de processus" if now == before else None

    return [Check(missing)]


def _kill_pooler(context: FaultContext) -> None:
    containers.kill(context, context.cluster.pgbouncer[0])


def _crash_gateway(context: FaultContext) -> None:
    gateway = containers.pod(context.primary)[1]
    context.touched.add(gateway)
    processes.crash_haproxy(context.container(gateway), str(UID[Role.GATEWAY]))


FAULTS = (
    Fault(
        name="repartiteur-tue",
        title="HAProxy tué",
        what="Le premier HAProxy tué (-9), absent dix secondes.",
        inject=_kill_balancer,
        restore=containers.revive,
        proof=proofs.ended(lambda context: context.cluster.haproxy[:1]),
        expectation="Pas de bascule : PgBouncer et les clients directs passent par l'autre.",
        hold_seconds=AWAY_SECONDS,
        max_gap_seconds=2,
        max_pooled_errors=IN_FLIGHT,
        promotes=False,
    ),
    Fault(
        name="repartiteur-gele",
        title="HAProxy figé",
        what="Le premier HAProxy gelé pendant vingt-cinq secondes.",
        inject=lambda context: containers.pause(context, context.cluster.haproxy[0]),
        restore=containers.revive,
        proof=proofs.paused(lambda context: context.cluster.haproxy[:1]),
        expectation="Pas de bascule : PgBouncer passe par l'autre ; ses clients directs attendent.",
        hold_seconds=25,
        max_gap_seconds=FROZEN_GAP_SECONDS,
        promotes=False,
    ),
    Fault(
        name="repartiteur-recharge",
        title="HAProxy rechargé sous charge",
        what="Le premier HAProxy relit ses fichiers (SIGUSR2) ; l'ancien processus finit en 60 s.",
        inject=_reload_balancer,
        restore=containers.revive,
        proof=_reloaded,
        expectation="Pas de bascule ni de coupure ; à 60 s, les sessions restées sont coupées.",
        hold_seconds=RELOAD_SECONDS,
        max_gap_seconds=2,
        max_pooled_errors=IN_FLIGHT,
        promotes=False,
    ),
    Fault(
        name="pgbouncer-tue",
        title="PgBouncer tué",
        what="Le premier PgBouncer tué (-9), absent dix secondes.",
        inject=_kill_pooler,
        restore=containers.revive,
        proof=proofs.ended(lambda context: context.cluster.pgbouncer[:1]),
        expectation="Pas de bascule : ses clients se reconnectent à l'autre.",
        hold_seconds=AWAY_SECONDS,
        max_gap_seconds=2,
        max_pooled_errors=IN_FLIGHT,
        promotes=False,
    ),
    Fault(
        name="passerelle-tuee",
        title="Passerelle du primaire tuée",
        what="Processus HAProxy du pod du primaire tué (-9) ; le moteur relance le conteneur.",
        inject=_crash_gateway,
        restore=containers.revive,
        proof=proofs.ended(proofs.primary_gateway),
        expectation="Pas de bascule : le port du pod se rouvre seul, les clients y reviennent.",
        max_gap_seconds=2,
        max_pooled_errors=IN_FLIGHT,
        promotes=False,
        succeeded=False,
    ),
)
