"""Run a planned switchover, during which pooled clients wait briefly and get no error.

`run` follows these steps:

1. Check the cluster and choose the target (candidate.py). Only a synchronous standby is promoted,
   because it has every acknowledged write.
2. Refuse to empty UNLOGGED tables, unless the operator accepts it (unlogged.py).
3. Wait for long transactions (drain.py), and run checkpoints, so that the shutdown and the
   promotion are quick.
4. PAUSE the poolers (pause.py), and ask Patroni to switch over.
5. RESUME the writers, then the readers, each once the load balancers route them correctly.
6. Wait until a standby is synchronous again.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from itertools import count

import httpx

from citadelle.apply.components import etcd_member
from citadelle.apply.state import unlogged
from citadelle.apply.switchover import candidate, pause
from citadelle.apply.switchover.drain import DrainOptions, DrainTimeout
from citadelle.apply.switchover.pause import Pause
from citadelle.base import progress
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal
from citadelle.base.progress import Steps, console, warn
from citadelle.base.waiting import wait_until
from citadelle.clients import etcd, haproxy, pgbackrest, pgbouncer, postgres
from citadelle.clients.haproxy import Routing
from citadelle.clients.patroni import MemberRow, NodeStatus, Patroni, PatroniRole, PatroniState
from citadelle.clients.pgbouncer import Database
from citadelle.databases import slots
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import disks, judgement, routes, translate
from citadelle.shared.etcd_keys import HEALTH

__all__ = [
    "Switchover",
    "SwitchoverPlan",
    "await_preferred",
    "checkpoint",
    "prepare",
    "run",
    "show",
]

# A checkpoint this quick leaves little for the next one. Under heavy writes, try this many.
QUICK_SECONDS, CHECKPOINTS = 1.0, 4
# Patroni answers when the switchover is over, within 20 s (poll_failover_result in its api.py).
ORDER_SECONDS = 25.0
# The time that Patroni and then the load balancers need while clients wait
# (docs/contributing/failover.md). With less of the pause left, clients would be resumed in the
# middle of the switchover.
NEEDED_SECONDS = 3.0
# How many times a slow switchover renews the pause, each time at its midpoint (about 25 s in all).
# Clients that were resumed between two primaries would only get errors.
RENEWALS = 4
# The former primary starts again, perhaps after a rewind, and is chosen in Patroni's next round.
STANDBY_SECONDS = 120.0
# That round is brought forward this many times at most; the gateway logs each request.
WAKES = 4
# A replica that already streams is chosen within this time.
RETURN_SECONDS = 15.0
# The states of a replica whose PostgreSQL has started.
STARTED = (PatroniState.RUNNING, PatroniState.STREAMING, PatroniState.IN_ARCHIVE_RECOVERY)
STANDBY_ADVICE = "La bascule est faite ; voir « invoke status »."


# With more pauses than this, the report groups them by pooler and by kind.
SHOWN_PAUSES = 30


@dataclass(frozen=True)
class SwitchoverPlan:
    """The current leader, the switchover's target, and the timeline before the switchover."""

    leader: str
    target: str
    timeline: int


@dataclass(frozen=True)
class Switchover:
    """The result of a switchover, in seconds; ``problem`` is what clients may have noticed."""

    plan: SwitchoverPlan
    timeline: int
    pauses: dict[Database, float]
    seconds: float
    problem: str | None
    # From the promotion until a standby could take over in turn.
    without_standby: float


def run(
    cluster: Cluster,
    steps: Steps,
    target: str = "",
    drain_timeout: DrainTimeout | None = None,
    *,
    discard_unlogged: bool = False,
) -> Switchover:
    """Switch over to the target, or by default to the synchronous standby.

    Raises:
        CitadelleError: with nothing changed if it is not safe or a transaction lasts too long; with
            every client resumed if Patroni does not finish in time.
    """
    start = time.monotonic()
    topology = cluster.topology
    patroni = Patroni(cluster)
    balancers = Routing(cluster)
    with steps.step("Vérifications"):
        plan = prepare(cluster, target, end_readers=True)
        unlogged.check(cluster, plan.leader, accepted=discard_unlogged)
    if disks.is_data_full(etcd.read_keys(cluster), plan.leader):
        return _await_failover(cluster, steps, plan)

    before_pause = partial(
        _checkpoint_and_recheck, cluster, plan, discard_unlogged=discard_unlogged
    )
    wait = DrainOptions(drain_timeout or DrainTimeout(), direct=True, prepare=before_pause)
    with pause.paused(cluster, steps, wait=wait) as held:
        with steps.step("Bascule par Patroni"):
            timeline = _promote(patroni, plan, held)
            promoted_at = time.monotonic()
        with steps.step("HAProxy : écritures vers le nouveau primaire"):
            _resume_writers(held, balancers, plan.target)
        with steps.step("HAProxy : lectures vers les seuls réplicas"):
            readers_problem = _resume_readers(held, balancers, plan.target)
    seconds = time.monotonic() - start

    _await_standby(patroni, steps, plan.target)
    without_standby = time.monotonic() - promoted_at
    if topology.settings.remote_replication == "secours" and _is_preferred(topology, plan.leader):
        with steps.step("Le réplica synchrone est dans le centre préféré"):
            await_preferred(cluster, plan.target)
    etcd_member.place_leader(cluster, steps)
    problem = held.problem() or readers_problem
    return Switchover(plan, timeline, held.durations, seconds, problem, without_standby)


def prepare(cluster: Cluster, target: str = "", *, end_readers: bool = False) -> SwitchoverPlan:
    """Check and plan a switchover; raise CitadelleError with every reason to refuse it."""
    topology = cluster.topology
    patroni = Patroni(cluster)
    leader = patroni.require_leader()
    _await_returning_standby(cluster, patroni, leader)
    if end_readers:
        view, members, chosen = candidate.caught_up(cluster, leader, target)
    else:
        view, members, chosen = candidate.poll_members(cluster, leader, target)

    problems = candidate.cluster_problems(view) + etcd.alarms(cluster)
    damaged = _has_damaged_pages(cluster, patroni, chosen)
    if damaged:
        problems.append(f"{chosen} a des pages abîmées (« invoke node.rebuild {chosen} » d'abord)")
    problems += candidate.target_problems(topology, members, leader, chosen)
    if misrouted := haproxy.writes_elsewhere(Routing(cluster).routes(), leader):
        problems.append(misrouted)
    if chosen in cluster.pg and chosen != leader:
        problems += routes.to_new_primary(topology, chosen)
    with pgbouncer.consoles(cluster) as consoles:
        pause.pausable_databases(topology, consoles)  # this raises if a pooler cannot be paused
    if problems:
        raise _refused(problems)
    if damaged is None:
        warn(f"L'absence de pages abîmées sur {chosen} n'a pas pu être vérifiée.")

    slots.await_copies(topology, leader, chosen)
    return SwitchoverPlan(leader, chosen, int(members[leader]["timeline"]))


def _has_damaged_pages(cluster: Cluster, patroni: Patroni, node: str) -> bool | None:
    """Tell whether PostgreSQL or a backup has read a damaged page there; None if unknown."""
    if node not in cluster.pg:
        return False
    seen_by_postgresql = patroni.damaged(node)
    if seen_by_postgresql:
        return True
    seen_by_backups = pgbackrest.damaged_nodes(cluster.topology)
    if seen_by_backups is None:
        return None
    if node in seen_by_backups:
        return True
    return seen_by_postgresql


def _await_returning_standby(cluster: Cluster, patroni: Patroni, leader: str) -> None:
    """Let a preferred standby take its place back from a remote one, if it is about to."""
    if cluster.settings.remote_replication != "secours":
        return
    if not judgement.returning_standby(cluster.topology, patroni.members()):
        return
    with ignoring(CitadelleError):  # a damaged node never becomes synchronous
        # A standby that was set aside must first be well for a while (docs/failover.md).
        is_excluded = etcd.read_keys(cluster).json(f"{HEALTH}{leader}").get("excluded")
        await_preferred(cluster, leader, STANDBY_SECONDS if is_excluded else RETURN_SECONDS)


def _refused(problems: Sequence[str]) -> CitadelleError:
    return CitadelleError("Bascule refusée, rien n'a été changé :\n  " + "\n  ".join(problems))


def _checkpoint_and_recheck(
    cluster: Cluster, plan: SwitchoverPlan, *, discard_unlogged: bool
) -> None:
    """Run checkpoints and check the target again, since the wait may have been long."""
    leader, target = plan.leader, plan.target
    # A transaction that was waited for may have created and filled a table.
    unlogged.check(cluster, leader, accepted=discard_unlogged)
    checkpoint(cluster.topology, (leader, target))
    members = candidate.caught_up(cluster, leader, target).members
    problems = candidate.target_problems(cluster.topology, members, leader, target)
    problems += routes.to_new_primary(cluster.topology, target)
    if problems:
        raise _refused(problems)


def checkpoint(topology: Topology, nodes: Sequence[str]) -> None:
    """Run checkpoints now rather than while clients wait, and repeat until one is quick."""
    for _ in range(CHECKPOINTS):
        start = time.monotonic()
        with ThreadPoolExecutor() as pool:
            list(pool.map(partial(postgres.checkpoint, topology), nodes))
        if time.monotonic() - start < QUICK_SECONDS:
            return


def _promote(patroni: Patroni, plan: SwitchoverPlan, held: Pause) -> int:
    """Request the switchover; return the new timeline once the target is out of recovery.

    Raises:
        CitadelleError: before the request, if too little of the pause is left to complete it.
    """
    if held.left() < NEEDED_SECONDS:
        raise CitadelleError(
            "Les PgBouncer ont mis trop longtemps à suspendre leurs clients : rien n'a été "
            "changé, ils continuent. Réessayez quand la machine sera moins chargée."
        )
    pool = ThreadPoolExecutor(1)
    order = pool.submit(patroni.switch_over, plan.leader, plan.target, ORDER_SECONDS)
    state: NodeStatus = {}

    def missing() -> str | None:
        nonlocal state
        # Ask /primary: on /patroni, a leaderless replica opens a replication connection each time.
        state = patroni.state(plan.target, "/primary")
        if _refusal(order):
            return None  # there is nothing more to wait for, and the refusal is raised below
        return _unpromoted(plan, state)

    try:
        _wait_while_paused(held, missing)
    finally:
        # Patroni only answers after the clients have been resumed, so do not wait for it.
        pool.shutdown(wait=False)
    if refusal := _refusal(order):
        raise CitadelleError(
            f"Patroni refuse la bascule de {plan.leader} ({refusal}). Il écarte en particulier un "
            "candidat qui met plus de deux secondes à lui répondre : voyez l'état et la charge de "
            f"{plan.target} (« invoke status »), puis relancez la commande."
        )
    return int(state["timeline"])


def _refusal(order: Future[httpx.Response]) -> str:
    """Return Patroni's error as soon as it has refused, else an empty string."""
    if not order.done() or order.exception():
        return ""
    answer = order.result()
    return f"{answer.status_code} {answer.text.strip()}" if answer.is_error else ""


def _unpromoted(plan: SwitchoverPlan, state: NodeStatus) -> str | None:
    """Return the target's role and state until it serves as the primary, then None."""
    # /primary's status code is not enough: it is 200 once the lock is held, before the promotion.
    if state.get("role") == PatroniRole.PRIMARY and int(state.get("timeline") or 0) > plan.timeline:
        return None
    return f"{plan.target} : {state.get('role', 'muet')} {state.get('state', '')}".strip()


def _resume_writers(held: Pause, balancers: Routing, primary: str) -> None:
    """Resume the writers once every load balancer sends them to the new primary."""
    _wait_while_paused(held, lambda: haproxy.writes_elsewhere(balancers.routes(), primary))
    held.resume(lambda database: not database.read_only)


def _resume_readers(held: Pause, balancers: Routing, primary: str) -> str | None:
    """Resume the readers, and return in French what they may have noticed.

    A load balancer cuts the sessions of a server that it marks down, so reads resume only once it
    has stopped counting the new primary among the replicas.
    """
    problem = None
    try:
        _wait_while_paused(held, lambda: haproxy.reads_from(balancers.routes(), primary))
    except CitadelleError:
        # Writes go on already, on the new primary: there is nothing to undo.
        problem = (
            "Bascule faite, mais un HAProxy envoyait encore des lectures au nouveau "
            "primaire : des lecteurs ont pu voir une erreur."
        )
    held.resume()
    return problem


def _wait_while_paused(held: Pause, missing: Callable[[], str | None]) -> None:
    """Wait for a condition, renewing the pause; on timeout, clients resume whatever the primary."""
    advice = "La pause est levée ; voir « invoke status » : Patroni peut avoir fini depuis."
    for _ in range(RENEWALS):
        with ignoring(CitadelleError):
            wait_until(missing, "Bascule", held.left() / 2, poll=haproxy.POLL_SECONDS)
            return
        held.renew()
    wait_until(missing, "Bascule", held.left(), advice, poll=haproxy.POLL_SECONDS)


def _await_standby(patroni: Patroni, steps: Steps, leader: str) -> None:
    """Wait for a synchronous standby: until then, no failover is possible without data loss."""
    with steps.step("Un réplica synchrone suit le nouveau primaire"):
        missing = partial(_missing_standby, patroni, leader, count())
        wait_until(missing, "Réplica synchrone", STANDBY_SECONDS, STANDBY_ADVICE, poll=0.2)


def _missing_standby(patroni: Patroni, leader: str, wakes: Iterator[int]) -> str | None:
    """Return the state of each node as long as none is a synchronous standby, then None."""
    rows = patroni.member_rows(leader)
    if not rows:
        return f"{leader} ne répond pas"
    if any(row["role"] == PatroniRole.SYNC_STANDBY for row in rows):
        return None
    if any(_may_become_synchronous(row) for row in rows) and next(wakes) < WAKES:
        patroni.wake(leader)
    return ", ".join(f"{row['name']} {translate.state(row['state'])}" for row in rows)


def _may_become_synchronous(row: MemberRow) -> bool:
    """Tell whether a member is a running replica that Patroni may choose in its next round."""
    sync_priority = row.get("tags", {}).get("sync_priority")
    return row["role"] == PatroniRole.REPLICA and bool(sync_priority) and row["state"] in STARTED


def await_preferred(cluster: Cluster, leader: str, seconds: float = STANDBY_SECONDS) -> None:
    """Give a standby of the preferred datacentre the time to be synchronous again.

    While it restarted, a remote one may have taken its place, and would be promoted. A standby
    that has been replaced because of its damaged pages is not waited for.
    """
    topology = cluster.topology
    patroni = Patroni(cluster)
    standbys = set(topology.present(topology.pg)) - {leader}
    preferred = {node for node in standbys if _is_preferred(topology, node)}

    if not preferred:
        return

    def missing() -> str | None:
        synchronous = {member.name for member in patroni.members() if member.is_sync_standby}
        if preferred & synchronous or preferred <= _replaced_standbys(cluster, leader):
            return None
        return "le réplica synchrone est distant"

    wait_until(missing, "Réplica synchrone du centre préféré", seconds, "Voir « invoke status ».")


def _replaced_standbys(cluster: Cluster, leader: str) -> set[str]:
    """Return the damaged standbys whose place a sound one has (docker/monitor/eligibility.py)."""
    try:
        return set(etcd.read_keys(cluster).json(f"{HEALTH}{leader}").get("replaced", ()))
    except CitadelleError:
        return set()


def _is_preferred(topology: Topology, node: str) -> bool:
    """Tell whether a node is in the preferred datacentre and may be promoted."""
    return not topology.is_remote(node) and topology.priority(node) != 0


def _await_failover(cluster: Cluster, steps: Steps, plan: SwitchoverPlan) -> Switchover:
    """Let the failover agent replace a primary whose disk is full: a checkpoint would crash it."""
    full = f"le disque de {plan.leader} est plein"
    if not disks.has_room(etcd.read_keys(cluster), plan.target):
        raise _refused([f"{full}, et {plan.target} manque aussi de place : {disks.REMEDY}"])
    if not cluster.settings.succession_seconds:
        raise _refused([f"{full}, et il ne peut pas s'arrêter proprement : {disks.REMEDY}"])
    start = time.monotonic()
    patroni = Patroni(cluster)
    balancers = Routing(cluster)
    with steps.step(f"Failover : {full}"):
        wait_until(
            lambda: haproxy.writes_elsewhere(balancers.routes(), plan.target),
            "Failover",
            STANDBY_SECONDS,
            "Voir « invoke status ».",
        )
    promoted_at = time.monotonic()
    timeline = int(patroni.state(plan.target).get("timeline", 0))
    _await_standby(patroni, steps, plan.target)
    problem = f"Bascule faite par un failover, qui a coupé les sessions : {full}."
    return Switchover(
        plan=plan,
        timeline=timeline,
        pauses={},
        seconds=promoted_at - start,
        problem=problem,
        without_standby=time.monotonic() - promoted_at,
    )


def show(outcome: Switchover) -> None:
    """Print the new primary and how long each pooler's clients waited."""
    grid = progress.table("Attente des clients", "PgBouncer", "Base", "Pause (ms)")
    groups: dict[tuple[str, str], list[float]] = {}
    for database, seconds in sorted(outcome.pauses.items(), key=lambda item: item[0].pooler):
        kind = "toutes, en lecture" if database.read_only else "toutes, en écriture"
        name = kind if len(outcome.pauses) > SHOWN_PAUSES else database.name
        groups.setdefault((database.pooler, name), []).append(seconds)
    for (pooler, name), waits in groups.items():
        shortest = f"{1000 * min(waits):.0f}"
        longest = f"{1000 * max(waits):.0f}"
        grid.add_row(pooler, name, shortest if shortest == longest else f"{shortest} à {longest}")
    console.print(grid)
    console.print(
        f"Primaire : {outcome.plan.leader} → {outcome.plan.target}, timeline "
        f"{outcome.timeline}, en {decimal(outcome.seconds)} s."
    )
    console.print(f"Temps sans réplica synchrone : {decimal(outcome.without_standby)} s.")
    if outcome.problem:
        console.print(f"[red]✘[/] {outcome.problem}")
