"""Keep the absent nodes from admitting clients whose access a plan withdraws."""

from __future__ import annotations

from citadelle.apply.degraded import withdrawn_access
from citadelle.apply.plan.planner import Plan
from citadelle.apply.state import access_rules
from citadelle.model.cluster import Cluster


def _changes_access(plan: Plan) -> bool:
    """Tell whether a node has yet to get or to load its access rules."""
    rules = access_rules.FILES.values()
    return any(path in rules for action in plan.actions for path in action.files)


def withdraw(cluster: Cluster, plan: Plan) -> None:
    """Before new access rules replace the former ones, restrict the absent nodes as well."""
    leader = plan.observed.health.leader
    if leader and _changes_access(plan):
        paths = {path for action in plan.actions for path in action.files}
        withdrawn_access.remember_rules(cluster, paths)
        former = withdrawn_access.delivered_rules(cluster)
        withdrawn_access.refuse_on_absent(cluster, leader, former)


def release(cluster: Cluster, plan: Plan) -> None:
    """Once the new rules are loaded, lift the restrictions that are no longer needed."""
    leader = plan.observed.health.leader
    if leader and not _changes_access(plan):
        withdrawn_access.refuse_remembered(cluster, leader)
        withdrawn_access.release(cluster.topology, leader)
