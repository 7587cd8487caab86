"""Faults that slow the primary and must cause no failover; `--duration 600` makes them longer."""

from __future__ import annotations

import os
from functools import partial

from citadelle.base.numbers import quantity
from citadelle.clients import engine, postgres
from citadelle.clients.oneoff import confined
from citadelle.clients.oneoff.confined import Confined
from citadelle.lab.faults import background, processes, proofs
from citadelle.lab.faults.fault import Check, Fault, FaultContext, Proof

HOLD_SECONDS = 45.0
# The number of busy loops per core, and the time after which they end by themselves.
LOOPS = 2
LOOP_SECONDS = 3600
# The number of containers per core that starve the cluster.
STARVING_CONTAINERS = 6
# The primary is frozen this long and this often, which stays below the failover timeout.
STOP_SECONDS = 1.5
STOP_EVERY_SECONDS = 10.0
# A few hundred megabytes of WAL each time, and a checkpoint while they are written.
BULK_EVERY_SECONDS = 5.0
BULK = """
CREATE TABLE IF NOT EXISTS public.citadelle_bulk (t text);
INSERT INTO public.citadelle_bulk SELECT repeat(md5(n::text), 10) FROM generate_series(1, 500000) n;
CHECKPOINT;
DROP TABLE public.citadelle_bulk;"""
# The text of its rows alone takes this much WAL.
BULK_BYTES = 500_000 * 320


def _saturate(context: FaultContext, containers: int = LOOPS, each: int = 1) -> None:
    loop = Confined(context.image, labels=confined.labels(context.cluster, chaos="loop"))
    cores = os.cpu_count() or 1
    script = "while :; do :; done & " * each + "wait"
    for _ in range(containers * cores):
        loop.spawn("timeout", str(LOOP_SECONDS), "sh", "-c", script)


def stop_busy_loops(context: FaultContext) -> None:
    """End every busy loop."""
    engine.containers.remove(*_loops(context))


def _loops(context: FaultContext) -> list[str]:
    return engine.names("container", cluster=context.cluster.name, chaos="loop")


def _looping(containers: int) -> Proof:
    """Require that so many containers per core run; each one ends if its loops do."""
    wanted = containers * (os.cpu_count() or 1)

    def missing(context: FaultContext) -> str | None:
        running = sum(found.running for found in engine.containers.find(*_loops(context)))
        if running >= wanted:
            return None
        return f"les boucles ne tournent que dans {quantity(running, 'conteneur')} sur {wanted}"

    return lambda context: [Check(partial(missing, context), during=True)]


def _stutter(context: FaultContext) -> None:
    node = context.primary
    background.repeat(
        context, STOP_EVERY_SECONDS, lambda: processes.stall(context, node, STOP_SECONDS)
    )


def _write(context: FaultContext) -> None:
    topology, node = context.cluster.topology, context.primary
    write = partial(postgres.run_sql, topology, node, BULK, seconds=postgres.CHECKPOINT_SECONDS)
    background.repeat(context, BULK_EVERY_SECONDS, write)


FAULTS = (
    Fault(
        name="processeur-sature",
        title="Processeurs saturés",
        what="Deux boucles sans fin par cœur, à côté du cluster.",
        inject=_saturate,
        restore=stop_busy_loops,
        proof=_looping(LOOPS),
        expectation="Pas de bascule : tout ralentit, le primaire reste.",
        hold_seconds=HOLD_SECONDS,
        promotes=False,
        succeeded=False,
    ),
    Fault(
        name="processeur-affame",
        title="Processeurs affamés",
        what="Dix-huit boucles sans fin par cœur, dans six conteneurs par cœur.",
        inject=lambda context: _saturate(context, containers=STARVING_CONTAINERS, each=3),
        restore=stop_busy_loops,
        proof=_looping(STARVING_CONTAINERS),
        expectation="Pas de bascule, aucune session coupée.",
        hold_seconds=HOLD_SECONDS,
        max_pooled_errors=0,
        promotes=False,
        succeeded=False,
    ),
    Fault(
        name="primaire-saccade",
        title="Primaire figé une seconde et demie, toutes les dix secondes",
        what="Patroni et PostgreSQL du primaire figés puis réveillés, encore et encore.",
        inject=_stutter,
        restore=background.end,
        proof=proofs.stalled(proofs.primary),
        expectation="Pas de bascule : chaque silence est plus court que la patience du réplica.",
        hold_seconds=2.5 * STOP_EVERY_SECONDS,
        promotes=False,
        succeeded=False,
    ),
    Fault(
        name="ecritures-en-masse",
        title="Écritures en masse et points de contrôle",
        what="Des centaines de Mio de WAL et un point de contrôle, toutes les cinq secondes.",
        inject=_write,
        restore=background.end,
        proof=proofs.wal_written(BULK_BYTES),
        expectation="Pas de bascule : les commits attendent leur tour.",
        hold_seconds=HOLD_SECONDS,
        promotes=False,
        succeeded=False,
    ),
)
