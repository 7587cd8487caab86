"""Restart or replace one node, according to its kind, without an error for pooled clients.

PgBouncer is paused while a load balancer restarts, and its read-only pools while a replica leaves,
because its connections run through them. Draining is not enough: new connections still alternate
between the load balancers, and one that fails while its pool is empty gives the waiting client an
error ("server login has been failing"). Paused clients only wait for about a second.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial

import httpx

from citadelle.apply.components import lifecycle, readiness
from citadelle.apply.components.lifecycle import STOP_SECONDS
from citadelle.apply.nodes import disk_moves
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.plan.rollout import serving
from citadelle.apply.state import unlogged
from citadelle.apply.switchover import drain, pause, switchover
from citadelle.apply.switchover.defaults import DRAIN_SECONDS
from citadelle.apply.switchover.drain import HELD_SECONDS, DrainOptions, DrainTimeout
from citadelle.apply.switchover.pause import PAUSE_SECONDS, Pause
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, console, warn
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, haproxy, pgbouncer, pgbouncer_batch, postgres
from citadelle.clients.haproxy import Routing
from citadelle.clients.patroni import Patroni
from citadelle.clients.pgbouncer import Connection, Database
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Drift

# Pauses some pools, and returns those that are still busy after so many seconds.
Hold = Callable[[float], list[Database]]

# After `--drain`, connections that have been idle for this long are closed, stage by stage. An
# application's pool notices a closed idle connection and opens another, without an error. A client
# that sends a request at that instant does get an error, so each stage stays far from usual think
# times: with a 20 ms stage, clients that paused for 20 ms were closed just as they sent.
IDLE_SECONDS = (0.5, 0.005, 0.001)
# How long a restarted replica may take to catch up before HAProxy sends reads to it.
READER_SECONDS = 120.0
# How long a node may take to catch up, and how long pooled clients wait for a primary's restart.
BACK_SECONDS, RESTART_SECONDS = 240, 30
# The number of PostgreSQL nodes in a cluster with a single replica.
ONE_READER = 2
# PgBouncer looks at idle clients three times per second (full_maint_period in its janitor.c).
IDLE_STAGE_SECONDS = 3.0


@dataclass
class OperationContext:
    """The cluster and options of an operation; ``notes`` lists effects on clients, in French."""

    cluster: Cluster
    steps: Steps = field(default_factory=Steps)
    drain_seconds: float = DRAIN_SECONDS
    drain_timeout: DrainTimeout = field(default_factory=DrainTimeout)
    # The operator accepts that a change of primary empties the UNLOGGED tables.
    discard_unlogged: bool = False
    notes: list[str] = field(default_factory=list)
    # What was changed by hand in the catalog, and is still there when the operation ends.
    drift: Sequence[Drift] = ()

    def check_unlogged(self) -> None:
        """Refuse an operation that will change the primary, if it would lose UNLOGGED rows."""
        leader = Patroni(self.cluster).leader()
        unlogged.check(self.cluster, leader, accepted=self.discard_unlogged)

    def note(self, held: Pause) -> None:
        """Record a pause's problem, if clients may have noticed one."""
        if problem := held.problem():
            self.notes.append(problem)

    def show(self) -> None:
        """Print the total duration and the notes."""
        total = sum(seconds for _, seconds in self.steps.durations)
        console.print(f"Tous les nœuds demandés sont passés, en {total:.0f} s.")
        warn(*self.notes)

    def wait_back(self, title: str) -> None:
        """Wait until the cluster is healthy again."""
        with self.steps.step(title):
            readiness.wait_healthy(self.cluster, BACK_SECONDS)
            if self.cluster.topology.lacks_postgresql:
                readiness.wait_replicas(self.cluster)


def restart(operation: OperationContext, action: Action) -> None:
    """Restart or replace containers of one node; they may still be starting when this returns."""
    topology, node = operation.cluster.topology, action.target
    if not serving(topology, node) & {*action.containers}:
        with operation.steps.step(f"{', '.join(action.containers)} : redémarrage"):
            _renew(operation, action, action.containers)
    elif node in topology.pg:
        _restart_replica(operation, action)
    elif node in topology.haproxy:
        _restart_balancer(operation, action)
    elif node in topology.pgbouncer:
        _restart_pooler(operation, action)
    else:
        # An etcd member hands over its leadership as it stops; WAL archiving waits for the
        # repository.
        with operation.steps.step(f"{node} : redémarrage") as report:
            _renew(operation, action, topology.services(node), report)


def _renew(
    operation: OperationContext,
    action: Action,
    names: Sequence[str],
    report: Callable[[str], None] | None = None,
) -> None:
    """Bring these containers to their current definition, and restart those of the action.

    With ``report``, the node's volumes are also moved to their disks. A STOP action only stops.
    """
    if action.kind is Kind.STOP:
        lifecycle.stop_in_order(operation.cluster, names)
        return
    topology = operation.cluster.topology
    names = topology.present(names)
    containers = [topology.container(name) for name in names]

    def started() -> list[datetime]:
        return [engine.containers.get(one).started for one in containers]

    before = after = started()
    if action.kind is Kind.REPLACE:
        if report:
            disk_moves.move(operation.cluster, action.target, report)
        if {*names} & {*action.containers} & {*topology.pause_containers}:
            _stop_joined(operation.cluster, names)
        lifecycle.start_only(operation.cluster, names)
        after = started()
    # Restarting a pause container would cut the network of the containers that share it.
    wanted = {*action.containers} - {*topology.pause_containers}
    rows = zip(names, containers, before, after, strict=True)
    if left := [container for name, container, was, now in rows if name in wanted and was == now]:
        engine.containers.restart(*left, grace=STOP_SECONDS)


def _stop_joined(cluster: Cluster, names: Sequence[str]) -> None:
    """Stop the containers that share a pause container's network, which Compose kills first.

    Without a network, etcd's leader cannot hand over, and the primary may demote itself during the
    election.
    """
    own: dict[str, str] = {cluster.topology.container(name): name for name in names}
    joined = [own[one.name] for one in engine.containers.find(*own) if one.joined]
    lifecycle.stop_in_order(cluster, joined, STOP_SECONDS)


def restart_primary(operation: OperationContext, node: str) -> None:
    """Restart the primary's PostgreSQL in place, while pooled clients wait; it keeps its lock."""
    cluster = operation.cluster
    patroni = Patroni(cluster)
    balancers = Routing(cluster)

    def pending() -> str | None:
        return None if patroni.state(node).get("pending_restart") else "pas encore lus par Patroni"

    wait_until(pending, "Nouveaux paramètres", 3 * cluster.settings.patroni_ttl)
    ready = partial(switchover.checkpoint, cluster.topology, [node])
    wait = DrainOptions(operation.drain_timeout, direct=True, prepare=ready)
    with (
        pause.paused(cluster, operation.steps, seconds=RESTART_SECONDS, wait=wait) as held,
        operation.steps.step(f"{node} : redémarrage de PostgreSQL sur place"),
    ):
        try:
            answer = patroni.restart_primary(node, BACK_SECONDS)
        except httpx.HTTPError as error:
            raise CitadelleError(f"Patroni ne répond plus ({error}).") from None
        if answer.is_error:
            raise CitadelleError(f"Patroni refuse : {answer.status_code} {answer.text.strip()}")
        _wait_settled(operation, balancers, node, held)
    operation.note(held)


def replace_primary(operation: OperationContext, action: Action) -> None:
    """Restart the pod of a primary that has no successor; the operator has accepted the outage."""
    topology, node = operation.cluster.topology, action.target
    with operation.steps.step(f"{node} : redémarrage du primaire sur place") as report:
        switchover.checkpoint(topology, [node])
        _renew(operation, action, topology.services(node), report)
        readiness.wait_primary(operation.cluster)


def _restart_replica(operation: OperationContext, action: Action) -> None:
    """Restart a replica's pod, after moving the reads away from it."""
    topology, steps, node = operation.cluster.topology, operation.steps, action.target
    network, database, gateway, *beside = topology.services(node)
    drain.await_overflowed(operation.cluster, node, operation.drain_timeout)
    retire_replica(operation, node)
    try:
        with steps.step(f"{node} : PostgreSQL") as report:
            _renew(operation, action, (network, database, *beside), report)
        # The gateway comes last, so that the load balancers only return to a restarted replica.
        with steps.step(f"{node} : passerelle"):
            lifecycle.start_only(operation.cluster, (network, gateway))
    except BaseException:
        # The engine never restarts a stopped gateway: if promoted, this node would be unreachable.
        with ignoring(CitadelleError):
            lifecycle.start_only(operation.cluster, topology.services(node))
        raise


def retire_replica(operation: OperationContext, node: str) -> None:
    """Prepare a replica to stop: run a checkpoint, move the reads away, and stop its gateway."""
    topology = operation.cluster.topology
    with operation.steps.step(f"{node} : point de contrôle"):
        postgres.checkpoint(topology, node)
    _wait_other_reader(operation, node)
    _leave_reads(operation, node, topology.container(f"{node}-gw"))


def _wait_other_reader(operation: OperationContext, node: str) -> None:
    """Wait until another replica serves readers, unless the primary does as a last resort."""
    if operation.cluster.settings.haproxy_ro_primary == "secours":
        return
    if len(operation.cluster.topology.present(operation.cluster.pg)) == ONE_READER:
        operation.notes.append(
            f"{node}, seul réplica : les lectures ont manqué pendant son redémarrage. "
            "HAPROXY_RO_PRIMARY=secours les donne alors au primaire."
        )
        return
    balancers = Routing(operation.cluster)
    with operation.steps.step(f"{node} : un autre réplica sert les lectures"):
        wait_until(
            lambda: haproxy.only_replica(balancers.routes(), node),
            "Lectures",
            READER_SECONDS,
            "Rien n'a été touché ; le retard de chaque réplica : « invoke status ».",
        )


def _leave_reads(operation: OperationContext, node: str, gateway: str) -> None:
    """Stop the gateway, and pause the read-only pools until every load balancer has noticed."""
    balancers = Routing(operation.cluster)
    wait = DrainOptions(operation.drain_timeout)
    try:
        with (
            pause.paused(
                operation.cluster, operation.steps, lambda database: database.read_only, wait=wait
            ) as held,
            operation.steps.step(f"{node} : plus de lectures"),
        ):
            # The wait for transactions may have been long enough for a failover.
            if Patroni(operation.cluster).leader() == node:
                raise CitadelleError(f"{node} vient de devenir le primaire.")
            engine.containers.stop(gateway)
            wait_until(
                lambda: haproxy.reads_from(balancers.routes(), node),
                f"{node} sans lectures",
                held.left(),
                poll=haproxy.POLL_SECONDS,
            )
    except BaseException:
        # Nothing else was touched: the replica serves again.
        with ignoring(CitadelleError):
            engine.containers.start(gateway)
        raise
    operation.note(held)


def _restart_balancer(operation: OperationContext, action: Action) -> None:
    """Restart a load balancer while every pooled client is paused between two transactions."""
    balancers, node = Routing(operation.cluster), action.target
    leader = Patroni(operation.cluster).leader() or ""
    if wrong := haproxy.routing_problem(balancers.routes(), leader):
        raise CitadelleError(f"{wrong} : pas le moment.")
    with (
        pause.paused(
            operation.cluster,
            operation.steps,
            wait=DrainOptions(operation.drain_timeout, sessions=True),
        ) as held,
        operation.steps.step(f"{node} : redémarrage"),
    ):
        _renew(operation, action, [node])
        _wait_settled(operation, balancers, leader, held)
    operation.note(held)
    if beside := [name for name in action.containers if name != node]:
        with operation.steps.step(f"{', '.join(beside)} : redémarrage"):
            _renew(operation, action, beside)


def _wait_settled(
    operation: OperationContext, balancers: Routing, leader: str, held: Pause
) -> None:
    """Keep clients paused until HAProxy routes correctly; add a note if the pause ends first."""
    try:
        wait_until(
            lambda: haproxy.routing_problem(balancers.routes(), leader),
            "HAProxy",
            held.left(),
            poll=haproxy.POLL_SECONDS,
        )
    except CitadelleError as error:
        operation.notes.append(
            f"{error} Les clients n'ont pas attendu : ils ont pu voir des erreurs."
        )


def _restart_pooler(operation: OperationContext, action: Action) -> None:
    """Restart a pooler once its clients have moved to another one.

    PostgreSQL's protocol cannot redirect a client. An application's pool leaves by itself if its
    `max_lifetime` is shorter than the drain. Other clients are disconnected while idle, and those
    that are never idle, between two transactions.
    """
    topology, node = operation.cluster.topology, action.target
    with ExitStack() as stack:
        with operation.steps.step(f"{node} : départ des clients"):
            # Open every console before SHUTDOWN, which closes the port to new connections. An open
            # console keeps the process alive until it is restarted.
            console = stack.enter_context(pgbouncer.closing_console(operation.cluster, node))
            sender = stack.enter_context(pgbouncer_batch.console(operation.cluster, node))
            known = pgbouncer.databases(topology, node, console, sessions=True)

            def hold(sessions: bool, seconds: float) -> list[Database]:
                """Pause the pools of one mode; return those in which a transaction goes on."""
                entries = [d for d in known if d.session == sessions]
                try:
                    sender.run("PAUSE", [d.name for d in entries])
                    return pgbouncer.await_drained({node: console}, entries, seconds)
                except CitadelleError:
                    return entries

            try:
                pgbouncer.close_port(console)
                left = _drain(operation, node, console, partial(hold, True))
            except BaseException:
                # Its port stays closed to new clients until a restart, and no check sees it.
                _renew(operation, action, topology.services(node))
                raise
        with operation.steps.step(
            f"{node} : {'fermeture' if action.kind is Kind.STOP else 'redémarrage'}"
        ):
            if left:
                _cut(operation, node, left, partial(hold, False))
            _renew(operation, action, topology.services(node))


def _drain(
    operation: OperationContext, node: str, console: Connection, pause_sessions: Hold
) -> int:
    """Wait for clients to leave, then close the idle ones; return how many are left."""
    late = left = _wait_gone(console, operation.drain_seconds)
    if late:
        entries = pause_sessions(pause.SENT_SECONDS)
        if not drain.end_sessions(
            operation.cluster, {node: console}, entries, _last_wait(operation)
        ):
            operation.notes.append(f"{node} : des sessions ont été coupées dans une transaction.")
        pgbouncer.close_sessions(console)
    for idle in IDLE_SECONDS:
        if left:
            pgbouncer.close_idle(console, idle)
            left = _wait_gone(console, IDLE_STAGE_SECONDS)
    if late:
        operation.notes.append(
            f"{node} : {late} clients n'étaient pas partis après {operation.drain_seconds:.0f} s ; "
            "leurs connexions ont été fermées, inactives. Seule une requête partie à cet instant "
            "a pu voir une erreur."
        )
    return left


def _wait_gone(console: Connection, seconds: float) -> int:
    def missing() -> str | None:
        left = pgbouncer.clients(console)
        return quantity(left, "client") if left else None

    try:
        wait_until(missing, "Départ des clients", seconds, poll=haproxy.POLL_SECONDS)
    except CitadelleError:
        return pgbouncer.clients(console)
    return 0


def _last_wait(operation: OperationContext) -> float:
    """Return how long a pooler's last transactions may take, in seconds."""
    drain_timeout = operation.drain_timeout
    most = (
        drain_timeout.wait
        if drain_timeout.terminate_after is None
        else drain_timeout.terminate_after
    )
    # Only this pooler's last clients wait meanwhile, and for less than query_wait_timeout.
    return max(PAUSE_SECONDS, min(most, HELD_SECONDS))


def _cut(operation: OperationContext, node: str, left: int, pause_others: Hold) -> None:
    """Let transactions end before the connections are closed, and note what clients will see."""
    late = pause_others(_last_wait(operation))
    how = "peut-être dans une transaction" if late else "entre deux transactions"
    operation.notes.append(f"{node} : {left} clients sans répit, coupés {how} : une erreur chacun.")
