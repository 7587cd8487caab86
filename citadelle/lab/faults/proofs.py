"""The proofs of effect that faults share: what a struck component must show of itself.

A proof reads the state before the injection, and returns its checks. An effect that leaves a trace
is checked after the loads have ended, so that the check adds no work during the outage.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.waiting import wait_until
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import containers, processes
from citadelle.lab.faults.fault import Check, FaultContext, Proof

# Returns the nodes or containers that a fault strikes.
Subject = Callable[[FaultContext], Sequence[str]]

# A signal takes effect in milliseconds, but a busy engine may take seconds to report it.
EFFECT_SECONDS = 30.0
# Unlike the postmaster, the checkpointer is also replaced when PostgreSQL restarts after a PANIC.
CHECKPOINTER_START = """
SELECT extract(epoch FROM backend_start) FROM pg_stat_activity WHERE backend_type = 'checkpointer'
"""
WAL_POSITION = "SELECT pg_current_wal_lsn() - '0/0'"


def prepare(proof: Proof, context: FaultContext) -> Sequence[Check]:
    """Read the state before a fault, and return its checks; a proof without any cannot pass."""
    return proof(context) or [Check(lambda: "aucun composant n'est concerné", seconds=0)]


def unmet(checks: Sequence[Check], *, during: bool) -> list[str]:
    """Wait for the checks that belong to this moment; return what they still miss, in French."""
    reasons = [_await(check) for check in checks if check.during == during]
    return [reason for reason in reasons if reason]


def _await(check: Check) -> str | None:
    reason = None

    def missing() -> str | None:
        nonlocal reason
        try:
            reason = check.missing()
        except CitadelleError as error:
            reason = f"lecture impossible ({error})"
        return reason

    seconds = EFFECT_SECONDS if check.seconds is None else check.seconds
    with ignoring(CitadelleError):  # the caller reports the last reason
        wait_until(missing, "Effet de la panne", seconds)
    return reason


def primary(context: FaultContext) -> Sequence[str]:
    """Return the primary, as a subject."""
    return [context.primary]


def standby(context: FaultContext) -> Sequence[str]:
    """Return the synchronous standby, as a subject."""
    return [context.standby]


def primary_pod(context: FaultContext) -> Sequence[str]:
    """Return the primary and its gateway."""
    return containers.pod(context.primary)


def standby_pod(context: FaultContext) -> Sequence[str]:
    """Return the synchronous standby and its gateway."""
    return containers.pod(context.standby)


def primary_gateway(context: FaultContext) -> Sequence[str]:
    """Return the primary's gateway, as a subject."""
    return [f"{context.primary}-gw"]


def all_of(*parts: Proof) -> Proof:
    """Require every one of these proofs."""
    return lambda context: [check for part in parts for check in prepare(part, context)]


def ended(subject: Subject) -> Proof:
    """Require that each container ran before the fault, and is down or has another start time."""

    def check(context: FaultContext, name: str) -> Check:
        before = containers.state(context, name)

        def missing() -> str | None:
            if not before.running:
                return f"{name} était déjà arrêté"
            now = containers.state(context, name)
            if now.running and now.started == before.started:
                return f"{name} ne s'est pas arrêté"
            return None

        return Check(missing)

    return lambda context: [check(context, name) for name in subject(context)]


def paused(subject: Subject) -> Proof:
    """Require that the engine reports each container as paused."""

    def missing(context: FaultContext, name: str) -> str | None:
        is_paused = containers.state(context, name).status == "paused"
        return None if is_paused else f"{name} n'est pas figé"

    return _each(subject, missing, during=True)


def stopped(subject: Subject, pattern: str, program: str) -> Proof:
    """Require that a process that matches the pattern is in state T; ``program`` is its name."""

    def missing(context: FaultContext, name: str) -> str | None:
        if processes.STOPPED in processes.states(context.container(name), pattern):
            return None
        return f"{program} n'est pas figé sur {name}"

    return _each(subject, missing, during=True)


def stalled(subject: Subject) -> Proof:
    """Require that each node's postmaster was in state T during one of its brief stops."""

    def missing(context: FaultContext, node: str) -> str | None:
        return None if node in context.stalled else f"PostgreSQL n'a jamais été figé sur {node}"

    return _each(subject, missing, during=False)


def filtered(subject: Subject) -> Proof:
    """Require that each node had the fault's nftables rules, and that these matched packets."""

    def missing(context: FaultContext, nodes: Sequence[str]) -> str | None:
        if without_rules := [node for node in nodes if node not in context.packets]:
            return f"les règles de filtrage manquaient sur {', '.join(without_rules)}"
        if not any(context.packets[node] for node in nodes):
            return f"le filtrage n'a touché aucun paquet sur {', '.join(nodes)}"
        return None

    def proof(context: FaultContext) -> list[Check]:
        nodes = subject(context)
        return [Check(partial(missing, context, nodes))] if nodes else []

    return proof


def postgres_restarted(context: FaultContext) -> list[Check]:
    """Require that the PostgreSQL of the node that was the primary has restarted."""
    node = context.primary

    def start() -> str:
        found = postgres.run_sql(context.cluster.topology, node, CHECKPOINTER_START).strip()
        if not found:
            raise CitadelleError(f"{node} ne dit pas quand PostgreSQL a démarré")
        return found

    before = start()

    def missing() -> str | None:
        return f"PostgreSQL n'a pas redémarré sur {node}" if start() == before else None

    return [Check(missing)]


def leader_changed(context: FaultContext) -> list[Check]:
    """Require that another node reports itself as the primary."""
    before = context.primary

    def missing() -> str | None:
        leader = Patroni(context.cluster).require_leader()
        return f"{before} est toujours le primaire" if leader == before else None

    return [Check(missing)]


def wal_written(least_bytes: int) -> Proof:
    """Require that the WAL has advanced by so many bytes, whichever node is then the primary."""

    def position(context: FaultContext) -> int:
        leader = Patroni(context.cluster).require_leader()
        return int(postgres.run_sql(context.cluster.topology, leader, WAL_POSITION))

    def missing(context: FaultContext, before: int) -> str | None:
        written = position(context) - before
        if written >= least_bytes:
            return None
        return f"le WAL n'a avancé que de {size(written)}, au lieu de {size(least_bytes)}"

    return lambda context: [Check(partial(missing, context, position(context)))]


def _each(
    subject: Subject, missing: Callable[[FaultContext, str], str | None], *, during: bool
) -> Proof:
    """Return a proof that puts the same question to each name of the subject."""
    return lambda context: [
        Check(partial(missing, context, name), during=during) for name in subject(context)
    ]
