"""Promote the remote site: assess both sites, get a confirmation, then run the takeover.

The same command resumes after an interruption, because each step first checks whether it is done.
The lost site is probed again before the two irreversible steps: new quorum and promotion.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime

import httpx
import psycopg

from citadelle.apply.components import dynamic_config
from citadelle.apply.nodes import election
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal
from citadelle.base.progress import Steps, console, warn
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni, PatroniRole, PatroniState
from citadelle.databases import slots
from citadelle.deploy import containers
from citadelle.deploy.containers import DISCONNECTED
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import translate
from citadelle.observe.operations import dr_state
from citadelle.observe.operations.dr_state import Takeover
from citadelle.recovery.dr import assessment, data_loss, fence, quorum, standby, takeover_plan
from citadelle.recovery.dr.takeover_plan import PromotionPlan

# The old primary's lease restarts with the new quorum. This covers a probe and promotion after it.
PAST_LEASE_SECONDS = 60
# Patroni answers after 20 s at most (poll_failover_result in its api.py).
REQUEST_SECONDS = 25.0
# This covers HAProxy's two health checks and PgBouncer's delay before it retries a server.
WRITABLE_SECONDS = 60
# These timeline numbers are skipped: the lost site may have failed over since the link was cut.
UNSEEN_TIMELINES = 10

# Takes the confirmation phrase, and returns what the operator typed or passed as an option.
Ask = Callable[[str], str]


@dataclass(frozen=True)
class Promotion:
    """The result of a promotion; ``changed`` is False if it was already complete."""

    takeover: Takeover
    changed: bool


def prepare(cluster: Cluster, node: str) -> PromotionPlan:
    """Return the promotion plan, read-only; raise CitadelleError if the node is not eligible."""
    takeover_plan.check_node(cluster.topology, node)
    engine.require()
    return takeover_plan.plan(cluster.topology, node, assessment.assess(cluster, node))


def run(
    cluster: Cluster,
    steps: Steps,
    node: str,
    ask: Ask,
    *,
    although_alive: bool = False,
    lossless: bool = False,
) -> Promotion:
    """Promote a node of the remote site; ``lossless`` if it is proven to have all the WAL.

    Raises:
        CitadelleError: before any change, if the promotion is refused or not confirmed. Later
            errors name the failed step, and running again resumes from it.
    """
    takeover = dr_state.load(cluster.home)
    if takeover is not None and _has_failed_back(cluster, takeover):
        # This is a new loss, to be assessed and confirmed. The fence may not be wholly lifted.
        new = _confirm_plan(cluster, steps, node, ask, although_alive)
        new.policies = {n: takeover.policies.get(n, one) for n, one in new.policies.items()}
        _run_steps(cluster, steps, new, lossless=lossless)
        return Promotion(new, changed=True)
    if takeover is not None and takeover.node != node:
        raise CitadelleError(
            f"La promotion de {takeover.node} est en cours depuis {takeover.started} : pas {node}."
        )
    if takeover is not None and takeover.finished and Patroni(cluster).leader() == node:
        return Promotion(takeover, changed=False)
    if takeover is None:
        takeover = _confirm_plan(cluster, steps, node, ask, although_alive)
    else:
        takeover_plan.check_node(cluster.topology, node)
        if not although_alive:
            _require_still_lost(cluster, takeover)
        if not takeover.recreated and (although_alive or _outlived(cluster.topology, takeover)):
            again = _confirm_plan(cluster, steps, node, ask, although_alive)
            takeover = replace(
                takeover, foreseen=again.foreseen, since=again.since, until=again.until
            )
        console.print(f"Reprise de la promotion commencée à {takeover.started}.")
    _run_steps(cluster, steps, takeover, lossless=lossless)
    return Promotion(takeover, changed=True)


def _has_failed_back(cluster: Cluster, takeover: Takeover) -> bool:
    """Tell whether a record, as from a vault, is that of a takeover which has been undone."""
    if not takeover.finished:
        return False
    if takeover.node not in cluster.pg:
        return True
    member = assessment.remote_etcd_members(cluster.topology)[0]
    # A stopped survivor shows nothing, and resuming the promotion starts it.
    if containers.health(cluster)[member] not in containers.RUNNING:
        return False
    is_replica = Patroni(cluster).state(takeover.node).get("role") == PatroniRole.REPLICA
    return is_replica and not quorum.is_sole_member(cluster, member)


def _outlived(topology: Topology, takeover: Takeover) -> bool:
    """Tell whether the lost site may have written after the loss that the operator accepted."""
    end = assessment.stop_time(topology, assessment.lost_site(topology, topology.pg))
    return end is None or takeover.until is None or end.timestamp() > takeover.until


def _confirm_plan(
    cluster: Cluster, steps: Steps, node: str, ask: Ask, although_alive: bool
) -> Takeover:
    """Show the plan, then refuse it or get it confirmed; return the DR state, not yet saved."""
    takeover_plan.check_node(cluster.topology, node)
    with steps.step("Regarder les deux centres, sans rien changer"):
        found = prepare(cluster, node)
    takeover_plan.show(found)
    reasons = found.blockers + ([] if although_alive else found.living)
    if reasons:
        advice = (
            f"\n({takeover_plan.OVERRIDE} passe outre ce qui vit encore.)"
            if not found.blockers
            else ""
        )
        listed = "\n  ".join(reasons)
        raise CitadelleError(f"Promotion refusée, rien n'a été changé :\n  {listed}{advice}")
    if ask(found.sentence).strip() != found.sentence:
        raise CitadelleError(
            f"Phrase de confirmation absente ou différente (« {found.sentence} ») : rien n'a été "
            "changé."
        )
    expected = found.assessment.bound
    return Takeover(
        node=node,
        lost=found.lost,
        started=_now(),
        timeline=found.assessment.remote.timeline,
        foreseen=str(expected),
        since=expected.since.timestamp() if expected.since else None,
        until=expected.until.timestamp(),
        policies=fence.restart_policies(cluster.topology),
    )


def _run_steps(cluster: Cluster, steps: Steps, takeover: Takeover, *, lossless: bool) -> None:
    member = assessment.remote_etcd_members(cluster.topology)[0]
    takeover.save(cluster.home)
    with _recorded_step(cluster.home, steps, takeover, f"{takeover.lost} arrêté, sans redémarrage"):
        takeover.out_of_reach = fence.stop_site(cluster.topology, takeover.policies)
        _extend_loss(cluster.topology, takeover)
    _warn_unreachable(takeover)
    with _recorded_step(cluster.home, steps, takeover, f"Quorum d'etcd refait de {member} seul"):
        _start_survivors(cluster, but=member)
        # A standby that etcd believes synchronous promotes itself as soon as it has a quorum.
        _mark_slots(cluster, takeover.node, lossless=lossless)
        _recreate_quorum(cluster, takeover, member)
    if Patroni(cluster).state(takeover.node).get("role") != PatroniRole.PRIMARY:
        with _recorded_step(
            cluster.home, steps, takeover, f"{takeover.node} rejoue le WAL archivé"
        ):
            _catch_up(cluster, takeover)
    with _recorded_step(cluster.home, steps, takeover, f"{takeover.node} promu"):
        _require_still_lost(cluster, takeover)
        _mark_slots(cluster, takeover.node, lossless=lossless)
        standby.force_promotion(cluster, takeover.node)
        _promote(cluster, takeover)
    dynamic_config.suspend_strict(cluster)
    with _recorded_step(cluster.home, steps, takeover, "Écriture par les entrées du site distant"):
        wait_writable(cluster)
    takeover.finished = takeover.finished or _now()
    takeover.save(cluster.home)
    if not lossless:
        slots.check_invalidated(cluster.topology, takeover.node)


def _mark_slots(cluster: Cluster, node: str, *, lossless: bool) -> None:
    if not lossless and Patroni(cluster).state(node).get("role") != PatroniRole.PRIMARY:
        standby.invalidate_slots_on_promotion(cluster, node)


@contextmanager
def _recorded_step(home: Home, steps: Steps, takeover: Takeover, title: str) -> Iterator[None]:
    """Show a step, and record the duration of its first success in the DR state."""
    start = time.monotonic()
    with steps.step(title):
        yield
    takeover.steps.setdefault(title, round(time.monotonic() - start, 1))
    takeover.save(home)


def _extend_loss(topology: Topology, takeover: Takeover) -> None:
    """Extend the announced loss if the lost site kept running after it was assessed."""
    end = assessment.stop_time(topology, assessment.lost_site(topology, topology.pg))
    if end is not None and takeover.until is not None and end.timestamp() <= takeover.until:
        return
    detail = (
        f"arrêté à {data_loss.format_time(end)}"
        if end
        else "aucun arrêt constaté, perte sans borne"
    )
    takeover.until = (end or datetime.now(UTC)).timestamp()
    if detail not in takeover.foreseen:
        takeover.foreseen += f" ; {takeover.lost} : {detail}"
        console.print(f"  Perte possible : {takeover.foreseen}.")


def _warn_unreachable(takeover: Takeover) -> None:
    if takeover.out_of_reach:
        console.print(
            f"[red]✘[/] Hors de portée : {', '.join(takeover.out_of_reach)}. Éteignez leurs "
            "machines, ou coupez-les du réseau : rallumées, elles serviraient leurs propres "
            "données. Le jour de leur retour, « invoke dr.failback » dès qu'elles répondent toutes."
        )


def _recreate_quorum(cluster: Cluster, takeover: Takeover, member: str) -> None:
    if not quorum.is_sole_member(cluster, member):
        _require_still_lost(cluster, takeover)
        # Save this first: a failback that assumed the old quorum would destroy the new one.
        takeover.recreated = True
        takeover.save(cluster.home)
        taken = max(takeover.timeline, election.archived_timeline(cluster))
        found = quorum.recreate(cluster, member, taken, UNSEEN_TIMELINES)
        if blockers := quorum.problems(found, member):
            raise CitadelleError("Quorum refait, mais : " + " ; ".join(blockers))
    takeover.recreated = True


def _start_survivors(cluster: Cluster, but: str) -> None:
    """Start the remote site's stopped containers, and restart those that lost their network."""
    topology = cluster.topology
    ours = [c.name for c in topology.containers if topology.is_remote(c.node) and c.name != but]
    for order, states in (
        (engine.containers.start, ("created", "exited")),
        (engine.containers.restart, (DISCONNECTED,)),
    ):
        found = containers.health(cluster)
        for name in (name for name in ours if found[name] in states):
            with ignoring(CitadelleError):  # later steps wait for the ones that they need
                order(topology.container(name))


def _catch_up(cluster: Cluster, takeover: Takeover) -> None:
    """Replay the archived WAL on the node."""
    if not any(map(cluster.topology.is_remote, cluster.topology.backup)):
        standby.final_position(cluster, takeover.node)
    elif not standby.replay_archive(cluster, takeover.node):
        warn("Le dépôt ne répond pas : la perte reste celle annoncée.")


def _require_still_lost(cluster: Cluster, takeover: Takeover) -> None:
    """Raise CitadelleError if the lost site has come back in the meantime."""
    back = [node for node in assessment.probe_lost_site(cluster) if node.living]
    if back:
        detail = ", ".join(f"{m.name} ({m.answer})" for m in back)
        raise CitadelleError(
            f"{takeover.lost} est revenu : {detail}. Rien de plus n'a été fait.\n"
            "« invoke dr.failback » le réintègre ; "
            f"« invoke dr.promote {takeover_plan.OVERRIDE} » l'arrête "
            "et continue."
        )


def _promote(cluster: Cluster, takeover: Takeover) -> None:
    """Request a manual failover, the only kind that accepts an asynchronous replica."""
    patroni = Patroni(cluster)
    pool = ThreadPoolExecutor(1)
    requests: list[Future[httpx.Response]] = []
    try:
        wait_until(
            lambda: _poll_promotion(patroni, takeover, pool, requests),
            f"{takeover.node} primaire",
            cluster.settings.patroni_ttl + PAST_LEASE_SECONDS,
            f"Voir « invoke logs --node {takeover.node} » ; la même commande reprend.",
        )
    finally:
        pool.shutdown(wait=False)


def _poll_promotion(
    patroni: Patroni,
    takeover: Takeover,
    pool: ThreadPoolExecutor,
    requests: list[Future[httpx.Response]],
) -> str | None:
    """Return why the node is not primary yet; request a failover unless one is pending."""
    if not (row := patroni.state(takeover.node)):
        return f"{takeover.node} muet"
    role = str(row.get("role"))
    state = str(row.get("state"))
    is_primary = role == PatroniRole.PRIMARY and state == PatroniState.RUNNING
    if is_primary and int(row.get("timeline") or 0) > takeover.timeline:
        return None
    if not requests or requests[-1].done():
        requests.append(pool.submit(patroni.fail_over, takeover.node, REQUEST_SECONDS))
    described = f"{takeover.node} {translate.role(role)}, {translate.state(state)}"
    return f"{described}, {_last_response(requests)}"


def _last_response(requests: list[Future[httpx.Response]]) -> str:
    """Describe Patroni's last response to a failover request."""
    ended = [order for order in requests if order.done()]
    if not ended:
        return "ordre donné"
    if (error := ended[-1].exception()) is not None:
        return f"ordre sans réponse ({error})"
    answer = ended[-1].result()
    return f"Patroni répond {answer.status_code} {answer.text.strip()}"


def wait_writable(cluster: Cluster) -> None:
    """Wait until a write succeeds through HAProxy and PgBouncer; clients list both sites."""
    strict = cluster.settings.pooling == "strict"

    def missing() -> str | None:
        try:
            for service in ("pooled",) if strict else ("rw", "pooled"):
                connect.write(cluster, service)
        except psycopg.Error as error:
            return str(error).strip().splitlines()[0]
        return None

    wait_until(missing, "Écriture", WRITABLE_SECONDS, "Voir « invoke status ».")


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="seconds")


def show(outcome: Promotion) -> None:
    """Print the new primary, the total duration and the announced loss."""
    takeover = outcome.takeover
    if not outcome.changed:
        console.print(f"{takeover.node} est promu depuis {takeover.finished} : rien à faire.")
        return
    total = sum(takeover.steps.values())
    console.print(f"{takeover.node} est le primaire, sans {takeover.lost}, en {decimal(total)} s.")
    console.print(f"Perte annoncée : {takeover.foreseen}.")
    console.print(
        f"{takeover.lost} ne doit pas être rallumé tant que le lien est coupé ; à son retour : "
        "« invoke dr.failback »."
    )
