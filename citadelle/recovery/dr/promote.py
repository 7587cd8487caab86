"""The remote site takes over: looked at, confirmed, then step by step, each done once.

Interrupted at any step, the same command goes on: every step asks the cluster first whether it is
done. Before the two that cannot be undone, the lost site is looked at again.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime

import httpx
import psycopg

from citadelle.apply import bootstrap
from citadelle.apply.nodes import election
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal
from citadelle.base.progress import Steps, console, wait_until
from citadelle.base.workspace import Home
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.deploy.containers import DISCONNECTED
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import words
from citadelle.observe.operations import dr_state
from citadelle.observe.operations.dr_state import Takeover
from citadelle.recovery.dr import (
    assessment,
    catch_up,
    closed_replica,
    data_loss,
    fence,
    quorum,
    takeover_plan,
)
from citadelle.recovery.dr.takeover_plan import PromotionPlan

# The old primary's lease counts anew from the recreated quorum; then a probe and a promotion.
PAST_LEASE_SECONDS = 60
# Patroni answers after 20 s at most (poll_failover_result in its api.py).
ORDER_SECONDS = 25.0
# Both checks of the load balancer, and a pooler that waits before it asks a server again.
ENTRANCES_SECONDS = 60
# Left to the lost site, which may have changed its primary since the link was cut.
UNSEEN_TIMELINES = 10

# Returns what the operator typed (or gave by an option), given the sentence.
Ask = Callable[[str], str]


@dataclass(frozen=True)
class Promotion:
    """What was done; ``changed`` is False when everything was done already."""

    journal: Takeover
    changed: bool


def prepare(cluster: Cluster, node: str) -> PromotionPlan:
    """Return what would happen, having changed nothing; CitadelleError for an unfit node."""
    takeover_plan.check_node(cluster.topology, node)
    engine.require()
    return takeover_plan.plan(cluster.topology, node, assessment.look(cluster, node))


def run(  # what was asked, by whom it is confirmed
    cluster: Cluster,
    steps: Steps,
    node: str,
    ask: Ask,
    *,
    although_alive: bool = False,
) -> Promotion:
    """Promote the node of the remote site.

    Raises:
        CitadelleError: with nothing changed when it is refused or not confirmed; otherwise
            naming the step that failed: run again, it goes on from there.
    """
    known = dr_state.load(cluster.home)
    if known is not None and known.node != node:
        raise CitadelleError(
            f"La promotion de {known.node} est en cours depuis {known.started} : pas {node}."
        )
    if known is not None and known.finished and Patroni(cluster).leader() == node:
        return Promotion(known, changed=False)
    if known is None:
        known = _confirmed(cluster, steps, node, ask, although_alive)
    else:
        takeover_plan.check_node(cluster.topology, node)
        if not although_alive:
            _still_lost(cluster, known)
        if not known.recreated and (although_alive or _outlived(cluster.topology, known)):
            again = _confirmed(cluster, steps, node, ask, although_alive)
            known = replace(known, foreseen=again.foreseen, since=again.since, until=again.until)
        console.print(f"Reprise de la promotion commencée à {known.started}.")
    _takeover(cluster, steps, known)
    return Promotion(known, changed=True)


def _outlived(topology: Topology, known: Takeover) -> bool:
    """Tell whether the lost site may have written since its loss was foreseen and confirmed."""
    end = assessment.stopped(topology, assessment.lost(topology, topology.pg))
    return end is None or known.until is None or end.timestamp() > known.until


def _confirmed(  # as run()
    cluster: Cluster, steps: Steps, node: str, ask: Ask, although_alive: bool
) -> Takeover:
    """Show the plan, refuse or have it confirmed; return a journal, not yet written."""
    takeover_plan.check_node(cluster.topology, node)
    with steps.step("Regarder les deux centres, sans rien changer"):
        found = prepare(cluster, node)
    takeover_plan.show(found)
    reasons = found.wrong + ([] if although_alive else found.living)
    if reasons:
        advice = (
            f"\n({takeover_plan.OVERRIDE} passe outre ce qui vit encore.)"
            if not found.wrong
            else ""
        )
        listed = "\n  ".join(reasons)
        raise CitadelleError(f"Promotion refusée, rien n'a été changé :\n  {listed}{advice}")
    if ask(found.sentence).strip() != found.sentence:
        raise CitadelleError(
            f"Phrase de confirmation absente ou différente (« {found.sentence} ») : rien n'a été "
            "changé."
        )
    expected = found.sight.bound
    return Takeover(
        node=node,
        lost=found.lost,
        started=_now(),
        timeline=found.sight.remote.timeline,
        foreseen=str(expected),
        since=expected.since.timestamp() if expected.since else None,
        until=expected.until.timestamp(),
        policies=fence.policies(cluster.topology),
    )


def _takeover(cluster: Cluster, steps: Steps, known: Takeover) -> None:
    member = assessment.witnesses(cluster.topology)[0]
    known.save(cluster.home)
    with _noted(cluster.home, steps, known, f"{known.lost} arrêté, sans redémarrage"):
        known.out_of_reach = fence.shut(cluster.topology, known.policies)
        _extend(cluster.topology, known)
    _by_hand(known)
    with _noted(cluster.home, steps, known, f"Quorum d'etcd refait de {member} seul"):
        _start_survivors(cluster, but=member)
        _quorum(cluster, known, member)
    if Patroni(cluster).state(known.node).get("role") != "primary":
        with _noted(cluster.home, steps, known, f"{known.node} rejoue le WAL archivé"):
            _catch_up(cluster, known)
    with _noted(cluster.home, steps, known, f"{known.node} promu"):
        _still_lost(cluster, known)
        closed_replica.promote(cluster, known.node)
        _promote(cluster, known)
    bootstrap.suspend_strict(cluster)
    with _noted(cluster.home, steps, known, "Écriture par les entrées du site distant"):
        wait_entrances(cluster)
    known.finished = known.finished or _now()
    known.save(cluster.home)


@contextmanager
def _noted(home: Home, steps: Steps, known: Takeover, title: str) -> Iterator[None]:
    """Show a step, and keep in the journal how long it took the first time."""
    start = time.monotonic()
    with steps.step(title):
        yield
    known.steps.setdefault(title, round(time.monotonic() - start, 1))
    known.save(home)


def _extend(topology: Topology, known: Takeover) -> None:
    """Foresee what a site that lived until now wrote since it was looked at."""
    end = assessment.stopped(topology, assessment.lost(topology, topology.pg))
    if end is not None and known.until is not None and end.timestamp() <= known.until:
        return
    said = f"arrêté à {data_loss.clock(end)}" if end else "aucun arrêt constaté, perte sans borne"
    known.until = (end or datetime.now(UTC)).timestamp()
    if said not in known.foreseen:
        known.foreseen += f" ; {known.lost} : {said}"
        console.print(f"  Perte possible : {known.foreseen}.")


def _by_hand(known: Takeover) -> None:
    if known.out_of_reach:
        console.print(
            f"[red]✘[/] Hors de portée : {', '.join(known.out_of_reach)}. Éteignez leurs machines, "
            "ou coupez-les du réseau : rallumées, elles serviraient leurs propres données. Le jour "
            "de leur retour, « invoke dr.failback » dès qu'elles répondent toutes."
        )


def _quorum(cluster: Cluster, known: Takeover, member: str) -> None:
    if not quorum.alone(cluster, member):
        _still_lost(cluster, known)
        # Before it is so: a return that believed in the old quorum would cost the new one.
        known.recreated = True
        known.save(cluster.home)
        found = quorum.recreate(cluster, member)
        if wrong := quorum.problems(found, member):
            raise CitadelleError("Quorum refait, mais : " + " ; ".join(wrong))
    known.recreated = True


def _start_survivors(cluster: Cluster, but: str) -> None:
    """Start what is stopped at the surviving site, or has lost its pod's network."""
    topology = cluster.topology
    ours = [c.name for c in topology.containers if topology.is_remote(c.node) and c.name != but]
    for order, states in (
        (engine.containers.start, ("created", "exited")),
        (engine.containers.restart, (DISCONNECTED,)),
    ):
        found = containers.health(cluster)
        for name in (name for name in ours if found[name] in states):
            with suppress(CitadelleError):  # what the promotion needs is waited for afterwards
                order(topology.container(name))


def _catch_up(cluster: Cluster, known: Takeover) -> None:
    """Give the node all that the repository holds, and a timeline that nobody has used."""
    election.skip_timelines(cluster, known.timeline, UNSEEN_TIMELINES)
    if not any(map(cluster.topology.is_remote, cluster.topology.backup)):
        closed_replica.position(cluster, known.node)
    elif not catch_up.replay(cluster, known.node):
        console.print("[yellow]⚠[/] Le dépôt ne répond pas : la perte reste celle annoncée.")


def _still_lost(cluster: Cluster, known: Takeover) -> None:
    """Raise CitadelleError when the lost site has come back meanwhile."""
    back = [node for node in assessment.lost_nodes(cluster) if node.living]
    if back:
        said = ", ".join(f"{m.name} ({m.answer})" for m in back)
        raise CitadelleError(
            f"{known.lost} est revenu : {said}. Rien de plus n'a été fait.\n"
            "« invoke dr.failback » le réintègre ; "
            f"« invoke dr.promote {takeover_plan.OVERRIDE} » l'arrête "
            "et continue."
        )


def _promote(cluster: Cluster, known: Takeover) -> None:
    """Order a manual failover, the only one that takes a node that is not synchronous."""
    patroni = Patroni(cluster)
    pool = ThreadPoolExecutor(1)
    orders: list[Future[httpx.Response]] = []
    try:
        wait_until(
            lambda: _unpromoted(patroni, known, pool, orders),
            f"{known.node} primaire",
            cluster.settings.patroni_ttl + PAST_LEASE_SECONDS,
            f"Voir « invoke logs --node {known.node} » ; la même commande reprend.",
        )
    finally:
        pool.shutdown(wait=False)


def _unpromoted(
    patroni: Patroni,
    known: Takeover,
    pool: ThreadPoolExecutor,
    orders: list[Future[httpx.Response]],
) -> str | None:
    """Return what is missing; order the failover whenever no order is under way."""
    if not (row := patroni.state(known.node)):
        return f"{known.node} muet"
    role, state = str(row.get("role")), str(row.get("state"))
    if (role, state) == ("primary", "running") and int(row.get("timeline") or 0) > known.timeline:
        return None
    if not orders or orders[-1].done():
        orders.append(pool.submit(_order, patroni, known.node))
    return f"{known.node} {words.role(role)}, {words.state(state)}, {_said(orders)}"


def _order(patroni: Patroni, node: str) -> httpx.Response:
    body = {"candidate": node}
    options = {"body": body, "auth": patroni.auth, "seconds": ORDER_SECONDS}
    return patroni.request(node, "POST", "/failover", **options)


def _said(orders: list[Future[httpx.Response]]) -> str:
    """Return Patroni's last answer to an order."""
    ended = [order for order in orders if order.done()]
    if not ended:
        return "ordre donné"
    if (error := ended[-1].exception()) is not None:
        return f"ordre sans réponse ({error})"
    answer = ended[-1].result()
    return f"Patroni répond {answer.status_code} {answer.text.strip()}"


def wait_entrances(cluster: Cluster) -> None:
    """Write through the load balancer and the pooler that are left: clients list both sites."""
    strict = cluster.settings.pooling == "strict"

    def missing() -> str | None:
        try:
            for service in ("pooled",) if strict else ("rw", "pooled"):
                connect.write(cluster, service)
        except psycopg.Error as error:
            return str(error).strip().splitlines()[0]
        return None

    wait_until(missing, "Écriture", ENTRANCES_SECONDS, "Voir « invoke status ».")


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="seconds")


def show(outcome: Promotion) -> None:
    """Print how long each step took and what was foreseen."""
    known = outcome.journal
    if not outcome.changed:
        console.print(f"{known.node} est promu depuis {known.finished} : rien à faire.")
        return
    total = sum(known.steps.values())
    console.print(f"{known.node} est le primaire, sans {known.lost}, en {decimal(total)} s.")
    console.print(f"Perte annoncée : {known.foreseen}.")
    console.print(
        f"{known.lost} ne doit pas être rallumé tant que le lien est coupé ; à son retour : "
        "« invoke dr.failback »."
    )
