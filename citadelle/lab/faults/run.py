"""Faults played one after the other: health proven, load on, fault, restore, health proven."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Sized
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from datetime import UTC, datetime

import psycopg

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, wait_progressing, wait_until
from citadelle.base.signals import terminated_as_interrupted, uninterrupted
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.lab.faults import cleanup, outcome
from citadelle.lab.faults.fault import REBUILD_SECONDS, Fault, FaultContext
from citadelle.lab.faults.judge import Answer, Judge
from citadelle.lab.faults.loads import Loads, loading
from citadelle.lab.faults.outcome import Outcome
from citadelle.lab.faults.watch import watching
from citadelle.lab.load.mixed_databases import SIMPLE, Databases, Profile
from citadelle.lab.load.mixed_workload import Workload, beside
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import replay_progress, status
from citadelle.observe.snapshot import replication_problems

# The cluster is at rest before a fault: whatever the last one left is over.
READY_SECONDS = 120.0
# Under load, a replica may replay for ever and never catch up.
PROGRESS_SECONDS = 3600.0
# The loads and the watcher are at work: what is seen later is the fault's doing.
BASELINE_SECONDS = 30.0
# Each load's first acknowledged write: a pool connects within one.
FIRST_WRITE_SECONDS = 30.0
# How long the loads go on once all is well again: errors that come late are seen.
TAIL_SECONDS = 3.0
# A wait for time to pass never fails: the deadline is this much later.
SLACK_SECONDS = 60.0
# Acknowledged writes of the watcher that make a baseline: two seconds of the three probes that
# lead to the primary.
BASELINE_WRITES = 30
# Prometheus reads what it wrote before it was stopped.
WATCH_SECONDS = 60.0
# How agent.py says that it took the lock.
TAKEN = " ; verrou pris"


@dataclass(frozen=True)
class Instruments:
    """How the cluster is looked at and loaded; tests bring their own."""

    problems: Callable[[], list[str]]
    watching: Callable[[], AbstractContextManager[Judge]]
    loading: Callable[[], AbstractContextManager[Loads]]
    succession: Callable[[datetime], float | None]
    alerts: Callable[[datetime], dict[str, float]]
    workload: Callable[[], AbstractContextManager[Workload | None]] = nullcontext
    progress: Callable[[], set[str]] = set


def instruments(cluster: Cluster, mixed: Databases | None = None) -> Instruments:
    """Return those of a real cluster, under the mixed workload if it has its databases."""
    return Instruments(
        # A report holds back replay: the workload's verdict says whether replicas catch up.
        lambda: problems(cluster, reads=not mixed),
        lambda: watching(cluster),
        lambda: loading(cluster),
        lambda since: succession(cluster, since),
        lambda since: alerts(cluster, since),
        lambda: beside(mixed),
        lambda: replay_progress.marks(cluster.topology),
    )


def problems(cluster: Cluster, *, reads: bool = True) -> list[str]:
    """Return what keeps the cluster from full health; empty when every endpoint serves too."""
    # One request while a node recovers: a full look runs commands in its container, and slows it.
    if found := replication_problems(cluster.topology, *Patroni(cluster).view()):
        return found
    seen = status.observe(cluster)
    if found := seen.problems():
        return found
    if cluster.settings.succession_seconds and not seen.failover_candidates:
        return ["personne ne surveille encore le primaire"]
    try:
        if reads:
            connect.round_trip(cluster)
        else:
            connect.write(cluster, "pooled")
    except (psycopg.Error, CitadelleError) as error:
        return [f"une entrée ne sert pas : {' '.join(str(error).split())}"]
    return []


def succession(cluster: Cluster, since: datetime) -> float | None:
    """Return after how many seconds a standby took the primary's lock; None when none did.

    Its pod's log says so, with the moment (docker/failover).
    """
    logs = (engine.logs(cluster.topology.container(node), since.isoformat()) for node in cluster.pg)
    taken = (line[:23] for log in logs for line in log.splitlines() if TAKEN in line)
    moments = (datetime.strptime(at, "%Y-%m-%d %H:%M:%S,%f").replace(tzinfo=UTC) for at in taken)
    return min(((moment - since).total_seconds() for moment in moments), default=None)


def alerts(cluster: Cluster, since: datetime) -> dict[str, float]:
    """Return after how many seconds each alert fired; none where nobody watches the cluster."""
    if not cluster.topology.watch:
        return {}
    found: dict[str, float] = {}

    def starting() -> str | None:
        """Some faults restart it."""
        try:
            found.update(Prometheus(cluster).fired(since))
        except CitadelleError as error:
            return str(error)
        return None

    wait_until(starting, "Supervision", WATCH_SECONDS)
    return found


def require(topology: Topology) -> None:
    """Raise CitadelleError unless faults can be provoked, and seen, on this cluster."""
    if topology.settings.pooling == "strict":
        raise CitadelleError(
            "POOLING=strict : le veilleur ne peut pas écrire sur chaque PostgreSQL. Lancez les "
            "pannes sur un cluster en POOLING=souple (« nox -s chaos » en monte un)."
        )
    engine.require()


def once(
    fault: Fault, context: FaultContext, tools: Instruments, hold: float | None = None
) -> Outcome:
    """Play one fault on a healthy cluster and return what was seen.

    ``hold`` (seconds) replaces the fault's own duration.

    Raises:
        CitadelleError: with nothing touched when the cluster is not healthy, or does not take
            writes; KeyboardInterrupt passes once everything is restored.
    """
    await_health(tools, READY_SECONDS, "Rien n'a été provoqué. Voir « invoke status ».")
    started = datetime.now(UTC).isoformat(timespec="seconds")
    incidents: list[str] = []
    with tools.watching() as judge:
        with tools.loading() as loads:
            _baseline(judge, loads)
            with tools.workload() as workload:
                struck = datetime.now(UTC)
                held, during = _suffer(fault, context, loads, judge, incidents, hold)
                # Crash recovery, pg_rewind and replay take longer under the workload.
                seconds = max(fault.deadline_seconds, REBUILD_SECONDS if workload else 0)
                healthy = _recover(seconds, tools, incidents)
                loads.mark("cluster sain" if healthy is not None else "cluster malsain")
                let_pass(TAIL_SECONDS, "Suite de la charge")
        seen = outcome.probe_stats(judge, during)
    return Outcome(
        fault=fault.held(hold, context.cluster.topology),
        started=started,
        held_seconds=held,
        health_seconds=healthy,
        pooled=outcome.endpoint_stats(loads.pooled.result),
        direct=outcome.endpoint_stats(loads.direct.result),
        watch=seen,
        notes=tuple(context.notes),
        succession_seconds=tools.succession(struck),
        alerts=tools.alerts(struck),
        foretold=context.foretold,
        old_primary=context.old_primary,
        incidents=tuple(incidents),
        mixed=workload.report if workload else None,
    )


def _suffer(
    fault: Fault,
    context: FaultContext,
    loads: Loads,
    judge: Judge,
    incidents: list[str],
    hold: float | None,
) -> tuple[float, Counter[tuple[str, Answer]]]:
    """Provoke the fault, hold it, and undo it whatever happens.

    Return how long it lasted, and the watcher's answers once it was there and until it is undone:
    a healthy primary answered before, and one that is healed answers after.
    """
    start = time.monotonic()
    context.mark = loads.mark
    loads.mark(fault.title)
    before = judge.tally()
    try:
        fault.inject(context)
        before = judge.tally()
        let_pass(
            fault.hold(context.cluster.topology) if hold is None else hold,
            f"Panne « {fault.name} »",
        )
    except (CitadelleError, psycopg.Error) as error:
        incidents.append(f"injection : {error}")
    finally:
        with uninterrupted():
            during = judge.tally() - before
            _restore(fault, context, incidents)
    loads.mark("fin de la panne")
    return time.monotonic() - start, during


def _restore(fault: Fault, context: FaultContext, incidents: list[str]) -> None:
    """Undo what the fault did; if that fails, undo whatever any fault may have done."""
    try:
        fault.restore(context)
    except (CitadelleError, psycopg.Error) as error:
        incidents.append(f"remise en état : {error}")
        incidents += cleanup.everything(context.cluster)


def _recover(seconds: float, tools: Instruments, incidents: list[str]) -> float | None:
    """Return the seconds to full health; None, with the reason, when nothing advances."""
    start = time.monotonic()
    try:
        # Twice: a look that began just after the fault may have read etcd's state of before it.
        for _ in range(2):
            await_health(tools, seconds, "Voir « invoke status ».")
    except CitadelleError as error:
        incidents.append(str(error))
        return None
    return time.monotonic() - start


def await_health(tools: Instruments, seconds: float, advice: str) -> None:
    """Wait for full health; give up after ``seconds`` without any progress."""
    end = time.monotonic() + PROGRESS_SECONDS
    wait_progressing(
        lambda: "; ".join(tools.problems()) or None,
        lambda: tools.progress() if time.monotonic() < end else set(),
        "Cluster sain",
        seconds,
        advice,
    )


def _baseline(judge: Judge, loads: Loads) -> None:
    """Wait until every place is seen: at rest a replica says no, a load balancer leads on.

    And until each load writes: one that never did would have nothing to lose.
    """

    def missing() -> str | None:
        if blind := judge.blind:
            return f"{', '.join(blind)} : aucune réponse au veilleur"
        seen = judge.acknowledged
        return None if seen >= BASELINE_WRITES else f"{seen} écritures acquittées"

    def unheard() -> str | None:
        names = ", ".join(loads.unheard())
        return f"aucune écriture acquittée ({names})" if names else None

    wait_until(missing, "Veilleur à l'œuvre", BASELINE_SECONDS, "Rien n'a été provoqué.")
    wait_until(unheard, "Charges à l'œuvre", FIRST_WRITE_SECONDS, "Rien n'a été provoqué.")


def let_pass(seconds: float, what: str) -> None:
    """Let time pass: the load goes on, nothing is waited for."""
    end = time.monotonic() + seconds

    def left() -> str | None:
        rest = end - time.monotonic()
        return f"encore {rest:.0f} s" if rest > 0 else None

    wait_until(left, what, seconds + SLACK_SECONDS)


def campaign(
    cluster: Cluster,
    turns: Iterable[Fault],
    seen: Callable[[Outcome], None],
    hold: float | None = None,
    profile: Profile = SIMPLE,
    loads: Callable[[], AbstractContextManager[Loads]] | None = None,
) -> None:
    """Play one fault after the other and show each outcome to ``seen``.

    Raises:
        CitadelleError: when the cluster does not come back to health between two faults.
    """
    require(cluster.topology)
    with terminated_as_interrupted(), profile as mixed:
        cluster = mixed.cluster if mixed else cluster
        steps, tools = Steps(), instruments(cluster, mixed)
        tools = replace(tools, loading=loads) if loads else tools
        total = f"/{len(turns)}" if isinstance(turns, Sized) else ""
        for number, fault in enumerate(turns, 1):
            with steps.step(f"{number}{total} {fault.title}"):
                found = once(fault, FaultContext(cluster), tools, hold)
            seen(found)
