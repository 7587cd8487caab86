"""Add to a plan the rebuild of the text indexes that a new image would sort differently."""

from __future__ import annotations

from dataclasses import replace

from citadelle.apply.plan import rollout
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.plan.diff import CLUSTER
from citadelle.apply.plan.planner import Plan
from citadelle.apply.record.change import Change
from citadelle.databases import collations, every_database


def has_new_image(plan: Plan) -> bool:
    """Tell whether the primary runs another image than it should."""
    leader = plan.observed.health.leader
    if not leader:
        return False
    is_superseded = leader in plan.observed.superseded
    return is_superseded or bool(rollout.new_image(plan.desired, plan.observed, leader))


def added(plan: Plan) -> Plan:
    """Return the plan with that action, if one is needed; the new image must have been built."""
    topology, leader = plan.desired.topology, plan.observed.health.leader
    if not (leader and has_new_image(plan)) or plan.of(Kind.REINDEX):
        return plan
    running = topology.there(plan.observed.health.inspected[leader].image_id, leader)
    libraries = collations.library_changes(topology, topology, running)
    closure = collations.announcement(every_database.on_node(topology, leader), libraries)
    if not closure:
        return plan
    effect = f"{closure} ; les réplicas les refusent dès leur propre redémarrage"
    reason = "la nouvelle image trie le texte autrement"
    changes = tuple(Change(collations.PROVIDERS[key], *libraries[key]) for key in libraries)
    action = Action(Kind.REINDEX, CLUSTER, reason, effect, changes, outage=True)
    # Until the last node is replaced, its open sessions would misread the rebuilt indexes.
    replacements = [
        number
        for number, one in enumerate(plan.actions)
        if one.kind is Kind.REPLACE_ALL or one.target in topology.pg
    ]
    place = max(replacements, default=-1) + 1
    return replace(plan, actions=[*plan.actions[:place], action, *plan.actions[place:]])
