"""Play faults in turn: check health, start the load, inject, restore, and check health again."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence, Sized
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

import psycopg

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.signals import terminated_as_interrupted, uninterrupted
from citadelle.base.waiting import wait_progressing, wait_until
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.lab.faults import cleanup, failover_times, outcome, proofs
from citadelle.lab.faults.fault import REBUILD_SECONDS, Check, Fault, FaultContext
from citadelle.lab.faults.loads import Loads, loading
from citadelle.lab.faults.outcome import Outcome
from citadelle.lab.faults.probes import Answer, SplitBrainDetector, probing
from citadelle.lab.load.mixed_databases import SIMPLE, Databases, Profile
from citadelle.lab.load.mixed_workload import Workload, running_if_mixed
from citadelle.lab.load.session import ANSWER_SECONDS
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import judgement, node_progress, status

# How long to wait before a fault for the cluster to recover from the previous one.
READY_SECONDS = 120.0
# Under load, a replica may replay for ever and never catch up.
PROGRESS_SECONDS = 3600.0
# How long to wait for the probes to work, so that later changes are due to the fault.
BASELINE_SECONDS = 30.0
# How long to wait for each load's first acknowledged write; a pool connects within this.
FIRST_WRITE_SECONDS = 30.0
# After the recovery, a client may first have to give up a request that was never answered.
RESUME_SECONDS = ANSWER_SECONDS + FIRST_WRITE_SECONDS
# How long the loads go on after the recovery, to catch late errors.
TAIL_SECONDS = 3.0
# A plain pause must never time out, so its deadline is this much later.
SLACK_SECONDS = 60.0
# The baseline is two seconds of writes by the three probes that reach the primary.
BASELINE_WRITES = 30
# A killed primary still acknowledges the writes in flight, so fewer do not show a recovery.
RESUMED_WRITES = 40
# How long a restarted Prometheus may take to reload its data.
WATCH_SECONDS = 60.0


@dataclass(frozen=True)
class Instruments:
    """The functions that observe and load the cluster; unit tests supply their own."""

    problems: Callable[[], list[str]]
    watching: Callable[[], AbstractContextManager[SplitBrainDetector]]
    loading: Callable[[], AbstractContextManager[Loads]]
    times: Callable[[datetime], failover_times.Times]
    alerts: Callable[[datetime], dict[str, float]]
    workload: Callable[[], AbstractContextManager[Workload | None]] = nullcontext
    progress: Callable[[], set[str]] = set


@dataclass
class _Injection:
    """What is known of a fault once it has been injected and undone.

    ``answers`` are those of the probes between the injection and the restore only, since a healthy
    primary answers before and after. There are no ``checks`` if the injection failed.
    """

    struck: datetime
    held_seconds: float = 0.0
    answers: Counter[tuple[str, Answer]] = field(default_factory=Counter)
    checks: Sequence[Check] = ()
    unproven: list[str] = field(default_factory=list)


def instruments(cluster: Cluster, mixed: Databases | None = None) -> Instruments:
    """Return the instruments of a real cluster, with the mixed workload if ``mixed`` is given."""
    return Instruments(
        # A long query delays replay, so the workload itself checks that replicas catch up.
        lambda: problems(cluster, reads=not mixed),
        lambda: probing(cluster),
        lambda: loading(cluster),
        lambda since: failover_times.read(cluster, since),
        lambda since: alerts(cluster, since),
        lambda: running_if_mixed(mixed),
        lambda: node_progress.markers(cluster.topology),
    )


def problems(cluster: Cluster, *, reads: bool = True) -> list[str]:
    """Return what keeps the cluster from full health, including an endpoint that fails."""
    # Ask Patroni alone first: a full status runs commands in a recovering node, and slows it.
    if found := [*judgement.replication(cluster.topology, *Patroni(cluster).view())]:
        return [problem.text for problem in found]
    seen = status.observe(cluster)
    if found := seen.problems():
        return [problem.text for problem in found]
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


def alerts(cluster: Cluster, since: datetime) -> dict[str, float]:
    """Return after how many seconds each alert fired; nothing if there is no monitoring."""
    if not cluster.topology.watch:
        return {}
    found: dict[str, float] = {}

    def starting() -> str | None:
        """Retry, since some faults restart Prometheus."""
        try:
            found.update(Prometheus(cluster).fired(since))
        except CitadelleError as error:
            return str(error)
        return None

    wait_until(starting, "Supervision", WATCH_SECONDS)
    return found


def require(topology: Topology) -> None:
    """Raise CitadelleError unless faults can be injected and observed on this cluster."""
    if topology.settings.pooling == "strict":
        raise CitadelleError(
            "POOLING=strict : le veilleur ne peut pas écrire sur chaque PostgreSQL. Lancez les "
            "pannes sur un cluster en POOLING=souple (« nox -s chaos » en monte un)."
        )
    engine.require()


def once(
    fault: Fault, context: FaultContext, tools: Instruments, hold: float | None = None
) -> Outcome:
    """Play one fault on a healthy cluster and return its outcome.

    ``hold`` (seconds) replaces the fault's own duration.

    Raises:
        CitadelleError: with nothing touched when the cluster is not healthy, or does not take
            writes; KeyboardInterrupt passes once everything is restored.
    """
    await_health(tools, READY_SECONDS, "Rien n'a été provoqué. Voir « invoke status ».")
    if fault.require:
        fault.require(context)
    started = datetime.now(UTC).isoformat(timespec="seconds")
    incidents: list[str] = []
    with tools.watching() as judge:
        with tools.loading() as loads:
            _baseline(judge, loads)
            with tools.workload() as workload:
                injection = _inject_and_restore(fault, context, loads, judge, incidents, hold)
                # Crash recovery, pg_rewind and replay take longer under the workload.
                seconds = max(fault.deadline_seconds, REBUILD_SECONDS if workload else 0)
                healthy = _recover(seconds, tools, loads, incidents)
                unanswered = _tail(judge, loads, incidents, is_healthy=healthy is not None)
        seen = outcome.probe_stats(judge, injection.answers, unanswered)
    unproven = (*injection.unproven, *proofs.unmet(injection.checks, during=False))
    times = tools.times(injection.struck)
    fault = fault.held(hold, context.cluster.topology)
    (incidents if fault.has_targets else context.notes).extend(context.missed)
    return Outcome(
        fault=fault,
        started=started,
        held_seconds=injection.held_seconds,
        health_seconds=healthy,
        pooled=outcome.endpoint_stats(loads.pooled.result),
        direct=outcome.endpoint_stats(loads.direct.result),
        watch=seen,
        notes=tuple(context.notes),
        succession_seconds=times.lock_taken,
        without_standby_seconds=times.without_standby,
        alerts=tools.alerts(injection.struck),
        foretold=context.foretold,
        old_primary=context.old_primary,
        incidents=tuple(incidents),
        mixed=workload.report if workload else None,
        unproven=unproven,
    )


def _inject_and_restore(
    fault: Fault,
    context: FaultContext,
    loads: Loads,
    judge: SplitBrainDetector,
    incidents: list[str],
    hold: float | None,
) -> _Injection:
    """Inject the fault, look for its effect while holding it, and undo it whatever happens."""
    seconds = fault.hold(context.cluster.topology) if hold is None else hold
    context.mark = loads.mark
    injection = _Injection(datetime.now(UTC))
    start = time.monotonic()
    before = judge.tally()
    try:
        checks = proofs.prepare(fault.proof, context)
        # The time that the proof took to read the earlier state is no part of the fault.
        injection.struck = datetime.now(UTC)
        start = time.monotonic()
        loads.mark(fault.title)
        fault.inject(context)
        before = judge.tally()
        end = time.monotonic() + seconds
        injection.checks = checks
        injection.unproven = proofs.unmet(checks, during=True)
        wait_for_seconds(end - time.monotonic(), f"Panne « {fault.name} »")
    except (CitadelleError, psycopg.Error) as error:
        incidents.append(f"injection : {error}")
    finally:
        with uninterrupted():
            injection.answers = judge.tally() - before
            _restore(fault, context, incidents)
    loads.mark("fin de la panne")
    injection.held_seconds = time.monotonic() - start
    return injection


def _restore(fault: Fault, context: FaultContext, incidents: list[str]) -> None:
    """Undo what the fault did; if that fails, undo whatever any fault may have done."""
    try:
        fault.restore(context)
    except (CitadelleError, psycopg.Error) as error:
        incidents.append(f"remise en état : {error}")
        incidents += cleanup.undo_all(context.cluster)


def _recover(
    seconds: float, tools: Instruments, loads: Loads, incidents: list[str]
) -> float | None:
    """Return the seconds to full health; None, with the reason, when nothing advances."""
    start = time.monotonic()
    before = sum(loads.acknowledged().values())

    def interrupted() -> str | None:
        writes = sum(loads.acknowledged().values()) - before
        return None if writes >= RESUMED_WRITES else f"{writes} écritures acquittées"

    # A health check runs a command in each container, which would lengthen the measured outage.
    with ignoring(CitadelleError):  # the health check then gives the cause
        wait_until(interrupted, "Reprise des écritures", FIRST_WRITE_SECONDS)
    try:
        # Check twice: a check that began just after the fault may have read stale state in etcd.
        for _ in range(2):
            await_health(tools, seconds, "Voir « invoke status ».")
    except CitadelleError as error:
        incidents.append(str(error))
        return None
    return time.monotonic() - start


def _tail(
    judge: SplitBrainDetector, loads: Loads, incidents: list[str], *, is_healthy: bool
) -> list[str]:
    """Let the loads go on, until they and the probes work again on a healthy cluster.

    A load that does not write again is an incident. Return the probes that get no answer.
    """
    answers = judge.tally()
    writes = loads.acknowledged()
    loads.mark("cluster sain" if is_healthy else "cluster malsain")
    wait_for_seconds(TAIL_SECONDS, "Suite de la charge")
    if not is_healthy:
        return []

    def idle() -> str | None:
        return ", ".join([*judge.blind_since(answers), *loads.unheard(writes)]) or None

    with ignoring(CitadelleError):  # what is still idle is reported below
        wait_until(idle, "Reprise des charges et du veilleur", RESUME_SECONDS)
    for name in loads.unheard(writes):
        incidents.append(f"aucune écriture acquittée ({name}) après le retour à la santé")
    return judge.blind_since(answers)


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


def _baseline(judge: SplitBrainDetector, loads: Loads) -> None:
    """Wait until every probe gets answers, and until each load has an acknowledged write.

    A load that never wrote would have nothing to lose.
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


def wait_for_seconds(seconds: float, what: str) -> None:
    """Wait for a fixed time with a countdown, while the load goes on."""
    end = time.monotonic() + seconds

    def left() -> str | None:
        rest = end - time.monotonic()
        return f"encore {rest:.0f} s" if rest > 0 else None

    wait_until(left, what, max(seconds, 0) + SLACK_SECONDS)


def campaign(
    cluster: Cluster,
    turns: Iterable[Fault],
    seen: Callable[[Outcome], None],
    hold: float | None = None,
    profile: Profile = SIMPLE,
    loads: Callable[[], AbstractContextManager[Loads]] | None = None,
) -> None:
    """Play the faults in turn, and pass each outcome to ``seen``.

    Raises:
        CitadelleError: when the cluster does not come back to health between two faults.
    """
    require(cluster.topology)
    with terminated_as_interrupted(), profile as mixed:
        cluster = mixed.cluster if mixed else cluster
        steps = Steps()
        tools = instruments(cluster, mixed)
        if loads:
            tools = replace(tools, loading=loads)
        total = f"/{len(turns)}" if isinstance(turns, Sized) else ""
        for number, fault in enumerate(turns, 1):
            with steps.step(f"{number}{total} {fault.title}"):
                outcome = once(fault, FaultContext(cluster), tools, hold)
            seen(outcome)
