"""A fault that strikes during another one, or during a backup, a roll or a long batch."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from citadelle.apply import executor, readiness
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan.rollout import Scope
from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.clients import connect
from citadelle.lab.faults import containers
from citadelle.lab.faults.fault import REBUILD_SECONDS, Fault, FaultContext
from citadelle.lab.faults.run import wait_for_seconds

# These faults can come second, as they need neither a healthy standby nor the repository.
SECOND_OF_PAIR = (
    *("postgres-tue", "patroni-tue", "pod-tue", "pod-gele", "pod-arrete", "pod-isole"),
    *("primaire-sans-etcd", "etcd-quorum-perdu", "passerelle-tuee"),
)
SAVEPOINT = "SAVEPOINT s; SELECT pg_logical_emit_message(true, 'citadelle', '');"


def _in_background(context: FaultContext, work: Callable[[], object]) -> None:
    """Start an operation; the second fault may make it fail, which is only noted."""
    pool = ThreadPoolExecutor(1)
    task = pool.submit(work)
    pool.shutdown(wait=False)

    def end() -> None:
        try:
            task.result()
        except CitadelleError as error:
            context.notes.append(f"opération interrompue : {error}")

    context.endings.append(end)


def _backup(context: FaultContext) -> None:
    _in_background(context, partial(backups.take, context.cluster, "full", lambda _: None))


def _roll(context: FaultContext) -> None:
    scope = Scope(force=True, node=context.standby)
    _in_background(context, partial(executor.run, OperationContext(context.cluster), scope))


def _batch(context: FaultContext) -> None:
    """Open a transaction with many savepoints, and restart a replica, which then waits for it."""
    batch = connect.connection(context.cluster, "rw")
    context.endings.append(batch.close)
    batch.execute(f"BEGIN; {SAVEPOINT * 100}".encode())
    containers.stop(context, _last_replica(context))
    containers.revive(context)


def _last_replica(context: FaultContext) -> str:
    return [node for node in context.cluster.pg if node != context.primary][-1]


def _end(context: FaultContext) -> None:
    containers.revive(context)
    while context.endings:
        context.endings.pop()()


def _first(name: str, title: str, inject: Callable[[FaultContext], None], seconds: float) -> Fault:
    return Fault(name, title, "", inject, _end, "", hold_seconds=seconds)


# These come first in a pair; the second fault strikes after their ``hold_seconds``.
FIRST_OF_PAIR = (
    _first("roll", "pendant le roll d'un réplica", _roll, 8),
    _first("long-lot", "pendant un lot de cent savepoints", _batch, 10),
    _first("synchrone-tue", "sans réplica synchrone", lambda f: containers.kill(f, f.standby), 5),
    _first(
        "replica-tue", "sans son dernier réplica", lambda f: containers.kill(f, _last_replica(f)), 5
    ),
)
WITH_REPOSITORY = (
    _first("sauvegarde", "pendant une sauvegarde", _backup, 4),
    _first("depot-tue", "sans dépôt", lambda f: containers.kill(f, *f.cluster.topology.backup), 15),
)


def overlap(first: Fault, second: Fault) -> Fault:
    """Combine two faults into one, to be played once; it expects no particular failover."""
    undo = ExitStack()

    def inject(context: FaultContext) -> None:
        earlier = FaultContext(context.cluster)
        earlier.notes = context.notes
        undo.callback(first.restore, earlier)
        first.inject(earlier)
        wait_for_seconds(first.hold_seconds, first.title)
        readiness.wait_primary(context.cluster)
        undo.callback(second.restore, context)
        second.inject(context)

    return Fault(
        name=f"{first.name}+{second.name}",
        title=f"{second.title}, {first.title}",
        what=second.what,
        inject=inject,
        restore=lambda _: undo.close(),
        expectation="Aucune écriture acquittée perdue, un seul primaire, retour à la santé.",
        hold_seconds=second.hold_seconds,
        leased=second.leased,
        deadline_seconds=2 * REBUILD_SECONDS,
    )
