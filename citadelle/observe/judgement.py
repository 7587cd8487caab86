"""Judge what the engine, etcd, Patroni and the primary have said. Nothing is read here."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping

from citadelle.base.progress import printable
from citadelle.clients.etcd import Member as EtcdMember
from citadelle.clients.patroni import Member, PatroniRole, PatroniState
from citadelle.deploy.containers import UNKNOWN
from citadelle.model.drift import Drift, Effect
from citadelle.model.finding import Code, Finding, Severity
from citadelle.model.topology import Topology
from citadelle.observe import translate


def machines(silent: Mapping[str, str]) -> Iterator[Finding]:
    """Yield the machines that do not answer."""
    for machine, reason in silent.items():
        yield Finding(Code.SILENT_MACHINE, f"{reason} (état inconnu)", machine=machine)


def containers(states: Mapping[str, str], but: Collection[str]) -> Iterator[Finding]:
    """Yield the containers that do not work, except those that need not run."""
    for name, state in states.items():
        if state not in ("healthy", UNKNOWN) and name not in but:
            yield Finding(Code.CONTAINER_DOWN, f"{name} : {translate.state(state)}", name)


def etcd(members: list[EtcdMember]) -> Iterator[Finding]:
    """Yield the failures of etcd's members; they all report the same alarm."""
    failing = [member for member in members if not member.healthy]
    for alarm in dict.fromkeys(member.problem for member in failing if member.alarm):
        yield Finding(Code.ETCD_ALARM, alarm)
    for member in failing:
        if not member.alarm:
            yield Finding(Code.ETCD_MEMBER, member.problem, member.name)
    for member in members:
        if member.learner:
            yield Finding(Code.ETCD_MEMBER, f"{member.name} n'a pas de voix (learner)", member.name)
    if sum(member.leader for member in members) != 1:
        yield Finding(Code.ETCD_LEADER, "etcd n'a pas un leader et un seul")


def replication(topology: Topology, members: list[Member], paused: bool) -> Iterator[Finding]:
    """Yield the failures that Patroni's view of the cluster shows."""
    names = {member.name for member in members}
    for node in topology.pg:
        if node not in names:
            yield Finding(Code.NOT_REPLICATING, f"{node} absent du cluster PostgreSQL", node)
    if sum(m.is_leader and m.state == PatroniState.RUNNING for m in members) != 1:
        yield Finding(Code.NO_PRIMARY, "pas de primaire en service")
    for member in members:
        if not member.is_leader and not member.is_streaming:
            text = f"{member.name} ne réplique pas ({translate.state(member.state)})"
            yield Finding(Code.NOT_REPLICATING, text, member.name)
    if paused:
        text = "Patroni est en pause, personne ne serait promu (« patronictl resume »)"
        yield Finding(Code.PATRONI_PAUSED, text)
    if not any(member.is_sync_standby for member in members):
        yield Finding(Code.NO_STANDBY, "pas de réplica synchrone")
    elif returning := returning_standby(topology, members):
        text = f"{returning} n'a pas encore repris sa place de réplica synchrone"
        yield Finding(Code.UNFIT_STANDBY, text, returning)


def returning_standby(topology: Topology, members: list[Member]) -> str:
    """Return a node of the preferred datacentre that is about to replace a remote standby."""
    near = [m for m in members if m.name in topology.pg and not topology.is_remote(m.name)]
    if any(m.is_sync_standby for m in near):
        return ""
    streaming = (m.name for m in near if m.role == PatroniRole.REPLICA and m.is_streaming)
    return next((name for name in streaming if topology.priority(name)), "")


def closing_drift(changes: Iterable[Drift]) -> Iterator[Finding]:
    """Yield the changes of a proxy or a pooler that keep clients out."""
    for one in changes:
        if one.effect is Effect.CLOSES:
            yield Finding(
                Code.DRIFT, str(one), one.name, remedy=one.remedy, graded=Severity.UNHEALTHY
            )


def stalled_imports(databases: Iterable[str]) -> Iterator[Finding]:
    """Yield the stalled imports, which fill the disk of another server."""
    for name in databases:
        yield Finding(
            Code.STALLED_IMPORT,
            printable(f"la base « {name} » ne suit plus l'ancien serveur, qui garde son WAL"),
            name,
            remedy=printable(f"« invoke db.import {shlex.quote(name)} » dit ce qui l'arrête"),
        )
