"""`invoke chaos.soak`: random faults, alone and in pairs; the same seed gives the same order.

In a pair, a fault strikes during another one, or during a backup, a rolling restart or a batch.
"""

from __future__ import annotations

import itertools
import random
import re
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from uuid import UUID

from citadelle.apply import executor
from citadelle.apply.components import readiness
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan.rollout import Scope
from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, console
from citadelle.base.signals import uninterrupted
from citadelle.clients import connect, engine, pgbackrest
from citadelle.lab import restore_drill
from citadelle.lab.faults import containers, drills, processes, proofs
from citadelle.lab.faults.catalogue import FAULTS, planned, storage
from citadelle.lab.faults.fault import REBUILD_SECONDS, Check, Fault, FaultContext, Proof
from citadelle.lab.faults.loads import Loads, loading
from citadelle.lab.faults.outcome import Outcome
from citadelle.lab.faults.run import wait_for_seconds
from citadelle.lab.load.ledger_table import LedgerTable
from citadelle.lab.wan import emulation
from citadelle.lab.wan.link import Link
from citadelle.model.cluster import Cluster
from citadelle.recovery.restore import target

# Faults that need an operator are left out: planned changes, and the preferred site's loss.
UNAIDED = tuple(fault for fault in FAULTS if fault not in (*planned.FAULTS, drills.SITE))
# This fault brings its own delay, so a soak over a slow link leaves it out.
OWN_LINK = "reseau-lent"
# After these faults, one replica has to be rebuilt.
DAMAGING = ("replica-efface", "replica-abime")
# These log lines show a rebuild: the monitor's decision, and the end of Patroni's copy.
COPIED = re.compile(f"réparation : (restauration|copie)|{storage.RECREATED}")

# These faults can come second, as they need neither a healthy standby nor the repository.
SECOND_OF_PAIR = (
    "postgres-tue",
    "patroni-tue",
    "pod-tue",
    "pod-gele",
    "pod-arrete",
    "pod-isole",
    "primaire-sans-etcd",
    "etcd-quorum-perdu",
    "passerelle-tuee",
)
SAVEPOINT = "SAVEPOINT s; SELECT pg_logical_emit_message(true, 'citadelle', '');"
# Under load, an operation's plan, checkpoint and wait for transactions may take this long.
START_SECONDS = REBUILD_SECONDS
# The command line of a backup (docker/backup/repository), as `processes.each` matches it.
BACKUP_PROCESS = "^pgbackrest .* backup $"


def draw(
    faults: Sequence[Fault], seed: int, seconds: float, *, repository: bool = True
) -> Iterator[Fault]:
    """Yield single faults and pairs in turn until the time is over, in shuffled rounds.

    Their targets are removed, because these apply to medians, which `chaos.run --runs 5` checks.
    """
    end = time.monotonic() + seconds

    def shuffled(some: Sequence[Fault]) -> Iterator[Fault]:
        order = random.Random(seed)  # noqa: S311  # the order must be reproducible
        while some:
            yield from order.sample(some, len(some))

    first = shuffled((*FIRST_OF_PAIR, *(WITH_REPOSITORY if repository else ())))
    both = map(overlap, first, shuffled([one for one in faults if one.name in SECOND_OF_PAIR]))
    for alone in shuffled(faults):
        for fault in (alone, *itertools.islice(both, 1)):
            yield replace(fault, max_gap_seconds=None, max_pooled_errors=None, has_targets=False)
            if time.monotonic() > end:
                return


def over_link(
    cluster: Cluster, link: Link, faults: Iterable[Fault]
) -> Generator[Fault, None, None]:
    """Yield the faults while the link between the sites is slow, and restore it at the end."""
    try:
        for fault in faults:
            # A node whose network was recreated has lost its share of the emulation.
            state = emulation.observe(cluster)
            if state.impairment is None or state.impairment.link != str(link) or state.problems():
                console.print(emulation.slow(cluster, link).title(cluster.topology))
            yield fault
    finally:
        with uninterrupted():
            emulation.off(cluster)


class Soak:
    """The checks of a soak beyond those of each fault; the ledger's rows stay until its end."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # By run, the last sequence of each client.
        self.runs: dict[UUID, dict[int, int]] = {}
        # By run, the number of rows that it had when it ended.
        self.present: dict[UUID, int] = {}

    @contextmanager
    def loading(self) -> Iterator[Loads]:
        """Run the loads of one fault."""
        with loading(self.cluster, erase=not self.cluster.topology.backup) as loads:
            yield loads
        for load in (loads.pooled, loads.direct):
            self.runs[load.run] = load.ledger.sent()
            self.present[load.run] = load.result.verdict.kept + load.result.verdict.doubt_present

    def after(self, outcome: Outcome) -> Outcome:
        """Return the outcome, with an incident added if a healthy node was rebuilt."""
        topology, name = self.cluster.topology, outcome.fault.name
        logs = {n: engine.logs(topology.container(n), outcome.started) for n in topology.pg}
        copied = [node for node, log in logs.items() if COPIED.search(log)]
        if len(copied) <= (name in DAMAGING or (name == "wal-recycle" and not topology.backup)):
            return outcome
        incident = f"un nœud sain a été écrasé par une copie ({', '.join(copied)})"
        return replace(outcome, incidents=(*outcome.incidents, incident))

    def end(self, last: Outcome) -> Outcome:
        """Restore the backup, and add to the last outcome whether it holds the whole ledger."""
        try:
            note = self._restore() if self.cluster.topology.backup else "pas de dépôt"
        except CitadelleError as error:
            return replace(last, incidents=(*last.incidents, f"restauration finale : {error}"))
        console.print(f"Restauration finale : {note}.")
        return replace(last, notes=(*last.notes, f"restauration finale : {note}"))

    def _restore(self) -> str:
        """Compare a restored copy with the primary, whose rows were checked after each fault."""
        backups.flush_and_check(self.cluster)
        total = 0
        with (
            restore_drill.isolated_copy(self.cluster) as copy,
            closing(LedgerTable(self.cluster)) as primary,
        ):
            copy.start(target.plan(copy.source, fallback=False))
            copy.wait(Steps())
            for run in self.runs:
                rows = restore_drill.rows(copy, run)
                if wrong := len(rows ^ {*primary.rows(run)}) or max(
                    self.present[run] - len(rows), 0
                ):
                    raise CitadelleError(f"{quantity(wrong, 'écriture')} d'écart (run {run})")
                total += len(rows)
            for run, sent in self.runs.items():
                primary.erase(run, sent)
        return f"toutes les écritures acquittées y sont ({quantity(total, 'écriture')})"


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


def _backing_up(context: FaultContext) -> list[Check]:
    """Require that pgBackRest is taking a backup."""
    container = pgbackrest.jobs_container(context.cluster.topology)

    def missing() -> str | None:
        return None if processes.states(container, BACKUP_PROCESS) else "aucune sauvegarde en cours"

    return [Check(missing, during=True, seconds=START_SECONDS)]


def _roll(context: FaultContext) -> None:
    scope = Scope(force=True, node=context.standby)
    _in_background(context, partial(executor.run, OperationContext(context.cluster), scope))


def _rolling(context: FaultContext) -> list[Check]:
    """Require that the roll has stopped the standby's gateway, with which its restart begins."""
    (check,) = proofs.ended(lambda _: [f"{context.standby}-gw"])(context)
    return [replace(check, during=True, seconds=START_SECONDS)]


def _batch(context: FaultContext) -> None:
    """Open a transaction with many savepoints, and restart a replica, which then waits for it."""
    batch = connect.connection(context.cluster, "rw")
    context.endings.append(batch.close)
    batch.execute(f"BEGIN; {SAVEPOINT * 100}".encode())
    containers.stop(context, *_last_replica(context))
    containers.revive(context)


def _last_replica(context: FaultContext) -> list[str]:
    replicas = [node for node in context.cluster.pg if node != context.primary]
    return [replicas[-1]]


def _end(context: FaultContext) -> None:
    containers.revive(context)
    while context.endings:
        context.endings.pop()()


def _first(
    name: str, title: str, inject: Callable[[FaultContext], None], proof: Proof, seconds: float
) -> Fault:
    return Fault(name, title, "", inject, _end, "", proof=proof, hold_seconds=seconds)


def _killed(name: str, title: str, subject: proofs.Subject, seconds: float) -> Fault:
    def kill(context: FaultContext) -> None:
        containers.kill(context, *subject(context))

    return _first(name, title, kill, proofs.ended(subject), seconds)


# These come first in a pair. The second fault strikes after their ``hold_seconds``, and never
# before an operation is seen to have begun.
FIRST_OF_PAIR = (
    _first("roll", "pendant le roll d'un réplica", _roll, _rolling, 8),
    _first(
        "long-lot", "pendant un lot de cent savepoints", _batch, proofs.ended(_last_replica), 10
    ),
    _killed("synchrone-tue", "sans réplica synchrone", proofs.standby, 5),
    _killed("replica-tue", "sans son dernier réplica", _last_replica, 5),
)
WITH_REPOSITORY = (
    _first("sauvegarde", "pendant une sauvegarde", _backup, _backing_up, 4),
    _killed("depot-tue", "sans dépôt", lambda context: context.cluster.topology.backup, 15),
)


def overlap(first: Fault, second: Fault) -> Fault:
    """Combine two faults into one, to be played once; it expects no particular failover."""
    undo = ExitStack()
    struck: list[Fault] = []
    checks: list[Check] = []
    unproven: list[str] = []

    def strike(fault: Fault, context: FaultContext) -> float:
        """Inject one of the two, and return when its own duration ends (monotonic clock)."""
        own_checks = proofs.prepare(fault.proof, context)
        undo.callback(fault.restore, context)
        fault.inject(context)
        end = time.monotonic() + fault.hold_seconds
        struck.append(fault)
        checks.extend(own_checks)
        unproven.extend(proofs.unmet(own_checks, during=True))
        return end

    def inject(context: FaultContext) -> None:
        earlier = FaultContext(context.cluster)
        earlier.notes = context.notes
        end = strike(first, earlier)
        wait_for_seconds(end - time.monotonic(), first.title)
        readiness.wait_primary(context.cluster)
        strike(second, context)

    def missing() -> str | None:
        if struck != [first, second]:
            return "les deux pannes n'ont pas été provoquées"
        return " ; ".join([*unproven, *proofs.unmet(checks, during=False)]) or None

    return Fault(
        name=f"{first.name}+{second.name}",
        title=f"{second.title}, {first.title}",
        what=second.what,
        inject=inject,
        restore=lambda _: undo.close(),
        # Each of the two faults' checks has its own time limit.
        proof=lambda _: [Check(missing, seconds=0)],
        expectation="Aucune écriture acquittée perdue, un seul primaire, retour à la santé.",
        hold_seconds=second.hold_seconds,
        leased=second.leased,
        watched=second.watched,
        deadline_seconds=2 * REBUILD_SECONDS,
    )
