"""Faults of the network: an isolated pod, partial or one-way partitions, and a slow link."""

from __future__ import annotations

from citadelle.clients import postgres
from citadelle.lab.faults import containers, partitions, proofs
from citadelle.lab.faults.fault import (
    FAILOVER_HOLD_SECONDS,
    FROZEN_GAP_SECONDS,
    SILENT_GAP_SECONDS,
    Check,
    Fault,
    FaultContext,
    unreachable_delay,
)

# Longer than `wal_sender_timeout` (10 s) and two rounds of Patroni, which then gives up on the
# silent standby (config/patroni/patroni.yml.j2).
SILENT_SECONDS = 20.0
# Commits wait at least this long before the primary drops the standby (docker/monitor/standbys.py).
GIVEN_UP_SECONDS = 2.0
# Long enough for a few hundred commits over the slow line.
SLOW_SECONDS = 15.0
# This is well below the shortest delay of the slow link, and well above that of a local network.
LEAST_LAG_SECONDS = partitions.SLOW.latency_ms / 1000 / 2
WRITE_LAG = """
SELECT max(extract(epoch FROM write_lag)) FROM pg_stat_replication WHERE application_name = '{}'
"""


def _isolate(context: FaultContext) -> None:
    partitions.apply(context, context.primary, partitions.isolation(context.cluster.topology))


def _from_etcd(context: FaultContext) -> None:
    partitions.apply(context, context.primary, partitions.from_etcd(context.cluster.topology))


def _one_way(context: FaultContext) -> None:
    partitions.apply(
        context, context.primary, partitions.towards(context.cluster.topology, context.standby)
    )


def _slow(context: FaultContext) -> None:
    partitions.slow(context, context.standby, context.primary)


def _lagging(context: FaultContext) -> list[Check]:
    """Require that the primary measures the delay, since a dead delay line lets packets pass."""
    primary, standby = context.primary, context.standby

    def missing() -> str | None:
        lag = postgres.run_sql(context.cluster.topology, primary, WRITE_LAG.format(standby)).strip()
        if lag and float(lag) >= LEAST_LAG_SECONDS:
            return None
        return f"{primary} ne mesure pas ce retard dans les réponses de {standby}"

    return [Check(missing, during=True)]


FAULTS = (
    Fault(
        name="pod-isole",
        title="Pod du primaire coupé de tout",
        what="Tous ses paquets jetés, sauf ceux du veilleur qui l'interroge depuis la machine.",
        inject=_isolate,
        restore=partitions.heal,
        proof=proofs.filtered(proofs.primary),
        expectation="L'ancien primaire n'acquitte plus rien ; le réplica lui succède.",
        delay=unreachable_delay,
        hold_seconds=FAILOVER_HOLD_SECONDS,
        max_gap_seconds=SILENT_GAP_SECONDS,
        promotes=True,
        succeeded=True,
        watched=True,
    ),
    Fault(
        name="primaire-sans-etcd",
        title="Primaire coupé d'etcd seulement",
        what="Paquets entre le primaire et les trois membres d'etcd jetés, dans les deux sens.",
        inject=_from_etcd,
        restore=partitions.heal,
        proof=proofs.filtered(proofs.primary),
        expectation="Il se rétrograde de lui-même ; le réplica lui succède alors.",
        hold_seconds=FAILOVER_HOLD_SECONDS,
        # Cut in the middle of a round, Patroni waits `retry_timeout` twice before it stops
        # PostgreSQL: the lease may then end before the standby takes the lock.
        leased=True,
        promotes=True,
        watched=True,
    ),
    Fault(
        name="replica-sourd",
        title="Primaire coupé du réplica synchrone, dans un sens",
        what="Ce qui va du primaire au réplica synchrone est jeté ; le retour passe.",
        inject=_one_way,
        restore=partitions.heal,
        proof=proofs.filtered(proofs.primary),
        expectation="Pas de bascule : les commits attendent que Patroni renonce à ce réplica.",
        hold_seconds=SILENT_SECONDS,
        promotes=False,
        succeeded=False,
        min_gap_seconds=GIVEN_UP_SECONDS,
        max_gap_seconds=FROZEN_GAP_SECONDS,
    ),
    Fault(
        name="replica-gele",
        title="Pod du réplica synchrone figé",
        what="Tous les processus du pod gelés pendant vingt secondes.",
        inject=lambda context: containers.pause(context, *containers.pod(context.standby)),
        restore=containers.revive,
        proof=proofs.paused(proofs.standby_pod),
        expectation="Pas de bascule : les commits attendent que Patroni renonce à ce réplica.",
        hold_seconds=SILENT_SECONDS,
        promotes=False,
        succeeded=False,
        min_gap_seconds=GIVEN_UP_SECONDS,
        max_gap_seconds=FROZEN_GAP_SECONDS,
        max_pooled_errors=0,
    ),
    Fault(
        name="reseau-lent",
        title="Réseau lent vers le réplica synchrone",
        what="Retard de 100 ms entre eux, par netem ou par une ligne à retard.",
        inject=_slow,
        restore=partitions.heal,
        proof=proofs.all_of(proofs.filtered(proofs.standby), _lagging),
        expectation="Pas de bascule : chaque commit attend le réplica, donc ralentit.",
        hold_seconds=SLOW_SECONDS,
        promotes=False,
        succeeded=False,
    ),
)
