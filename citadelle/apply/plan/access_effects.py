"""Make a plan say which accounts it shuts out or restricts, which is an outage for them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from citadelle.apply.plan import losses
from citadelle.apply.plan.actions import NO_EFFECT, Action, Kind
from citadelle.apply.plan.losses import Comparison, Loss, Rules
from citadelle.apply.plan.planner import Plan
from citadelle.apply.state import access_rules, hba_rules, sessions
from citadelle.apply.state.sessions import Session, Snapshot
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbouncer
from citadelle.clients.postgres import run_sql
from citadelle.databases import declared, state
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

FILES = frozenset(access_rules.FILES.values())


def added(cluster: Cluster, plan: Plan) -> Plan:
    """Return the plan in which the actions that withdraw some access say so."""
    leader = plan.observed.health.leader
    carriers = _carriers(plan)
    if not (leader and carriers):
        return plan
    found = _losses(cluster, plan, leader)
    if not found:
        return plan
    described = losses.describe(found)
    accounts = tuple(sorted({loss.account for loss in found}))

    def with_losses(action: Action) -> Action:
        effect = described if action.effect == NO_EFFECT else f"{action.effect} ; {described}"
        return replace(action, effect=effect, outage=True, restricts=accounts)

    actions = [with_losses(one) if one in carriers else one for one in plan.actions]
    return replace(plan, actions=actions)


def _carriers(plan: Plan) -> list[Action]:
    """Return the actions that would put the new accesses in force, if there may be any."""
    if found := plan.of(Kind.REPLACE_ALL):
        return found
    if plan.observed.declarations and (found := plan.of(Kind.SQL)):
        return found
    return [one for one in plan.of(Kind.RELOAD) if FILES.intersection(one.files)]


def _losses(cluster: Cluster, plan: Plan, leader: str) -> list[Loss]:
    topology = cluster.topology
    observed = declared.observe(topology, leader)
    primary = Snapshot.parse(run_sql(topology, leader, sessions.SNAPSHOT))
    kinds = access_rules.FILES
    old = _rules(topology, *(_accepted_rules(cluster, plan, kind) for kind in kinds))
    new = _rules(topology, *(access_rules.wanted(cluster, topology.of(kind)[0]) for kind in kinds))
    accounts = {
        name: rights
        for name, rights in primary.roles.items()
        if not (sessions.is_internal(cluster.settings, name) or observed.roles.get(name))
    }
    comparison = Comparison(
        accounts,
        [(role, group) for role, group in observed.inheritance if group],
        observed.applied,
        state.differences(topology, observed),
        old,
        new,
        [*_direct_sessions(topology), *_pooled_sessions(topology)],
    )
    return list(comparison.losses())


def _accepted_rules(cluster: Cluster, plan: Plan, kind: str) -> str:
    """Return the newest rules that a node of this kind has.

    A node that returns from an absence has older ones, whose restriction was already accepted.
    """
    path = access_rules.FILES[kind]
    for node in cluster.topology.of(kind):
        delivered = plan.observed.files.get(node, {}).get(path)
        if delivered and delivered.sha256 == plan.desired.files[node][path]:
            return access_rules.wanted(cluster, node)
    return access_rules.delivered(cluster, kind)


def _rules(topology: Topology, server: str, pooler: str) -> Rules:
    def for_clients(text: str) -> Sequence[hba_rules.Rule]:
        # The lines that ask for a certificate follow the poolers and the load balancers.
        rules = access_rules.for_clients(topology, text)
        return [rule for rule in rules if "clientcert=verify-ca" not in rule.method]

    return Rules(hba_rules.parse(server), for_clients(server), for_clients(pooler))


def _direct_sessions(topology: Topology) -> Iterator[Session]:
    """Yield the sessions of every PostgreSQL that answers, except the poolers' own."""
    relays = {str(one) for one in (*topology.balancer_addresses(), *topology.tunnelled_addresses())}
    for node in topology.present(topology.pg):
        with ignoring(CitadelleError):
            snapshot = Snapshot.parse(run_sql(topology, node, sessions.SNAPSHOT))
            yield from (one for one in snapshot.sessions if one.address not in relays)


def _pooled_sessions(topology: Topology) -> Iterator[Session]:
    """Yield the clients of every pooler that answers, each with the database of its entry."""
    for node in topology.present(topology.pgbouncer):
        with ignoring(CitadelleError):
            served = pgbouncer.show_locally(topology, node, "DATABASES")
            databases = {row["name"]: row["database"] for row in served}
            for client in sessions.pooler_clients(topology, node):
                yield client._replace(database=databases.get(client.database, ""))
