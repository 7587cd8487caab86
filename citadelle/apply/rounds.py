"""Carry out one round of a change: a move, a start, or the actions on running nodes."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from citadelle.apply import (
    applied,
    bootstrap,
    dispatch,
    libraries,
)
from citadelle.apply.degraded import access_changes
from citadelle.apply.nodes import disk_moves, join, node_moves
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import rollout
from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.planner import Plan
from citadelle.apply.plan.rollout import Scope
from citadelle.base import files
from citadelle.databases import extensions
from citadelle.deploy import compose, images, reloadable, validate
from citadelle.observe import operations


def carry_out(operation: OperationContext, plan: Plan, scope: Scope) -> Scope:
    """Carry out a plan, or only its start step; return the scope of the next round."""
    cluster, steps = operation.cluster, operation.steps
    if plan.of(Kind.MOVE):
        operations.check(cluster, operations.Step.APPLY)
        bootstrap.ensure_images(cluster, steps)
        node_moves.run(cluster, steps)
        return scope
    _require_libraries(operation, plan)
    access_changes.withdraw(cluster, plan)
    if everything := plan.of(Kind.REPLACE_ALL):
        if everything[0].changes:
            # Leave a marker: after compose.env is rewritten, nothing else shows that the old and
            # the new containers are incompatible.
            bootstrap.ensure_images(cluster, steps)
            files.replace(
                cluster.home.replacing, compose.env_file(compose.wanted(cluster)).encode()
            )
        steps.durations += bootstrap.up(cluster).durations
        return scope
    moving = {move.node for move in plan.observed.moves if not scope.node}
    full = {*disk_moves.on_full_disk(cluster, moving)}
    if full or any(not action.containers for action in plan.of(Kind.START, Kind.ADD)):
        if new := join.joining_nodes(cluster):
            join.add(cluster, new, steps)
            return replace(scope, balancers_first=True)
        spare = _serving(plan) - (full - {plan.observed.health.leader})
        steps.durations += bootstrap.up(cluster, spare).durations
        return scope
    if not plan.online or plan.observed.edition != images.current_edition():
        bootstrap.ensure_images(cluster, steps)
    _validate(operation, plan)
    applied.record(cluster)
    compose.write(cluster)
    if not plan.online:
        disk_moves.move_stopped(cluster, steps)
    image = images.name(cluster.topology, "pod")
    dispatch.perform(
        operation, plan.actions, partial(dispatch.deliver_files, operation, image, None)
    )
    return replace(scope, force=False)


def _require_libraries(operation: OperationContext, plan: Plan) -> None:
    """Refuse new images on which a database would lose an extension, and libraries that fail."""
    topology, leader = operation.cluster.topology, plan.observed.health.leader
    starts = plan.of(Kind.START, Kind.ADD, Kind.REPLACE_ALL)
    if starts and libraries.changed(operation.cluster, plan.observed.record):
        # A start only validates PostgreSQL's files once it has replaced the other containers.
        bootstrap.ensure_images(operation.cluster, operation.steps)
        validate.settings(operation.cluster)
    if leader and rollout.new_image(plan.desired, plan.observed, leader):
        bootstrap.build_images(operation.cluster, operation.steps)
        extensions.require_libraries(topology, leader, topology)
        libraries.check_new_image(operation.cluster, plan, leader)


def _serving(plan: Plan) -> set[str]:
    """Return the serving containers, which a start must skip: they are replaced node by node."""
    health, topology = plan.observed.health, plan.desired.topology
    if not health.leader:
        return set()
    well = {name for name, word in health.containers.items() if word == "healthy"}
    well -= {*topology.pg} - {m.name for m in health.members if m.is_streaming}
    well -= {f"{pooler}-net" for pooler in health.closed}
    well |= {health.leader}
    return {c.name for c in topology.containers if {c.name, topology.services(c.node)[0]} <= well}


def _validate(operation: OperationContext, plan: Plan) -> None:
    """Validate the new configurations with HAProxy, Patroni and PostgreSQL before any delivery."""
    cluster, delivered = operation.cluster, plan.of(Kind.DELIVER)

    def having(*paths: str) -> list[str]:
        return [action.target for action in delivered if {*paths} & {*action.files}]

    proxies, nodes = having("haproxy.cfg", "cancel.lua", "checks.lua"), having("patroni.yml")
    if proxies or nodes or having(reloadable.PARAMETERS):
        with operation.steps.step("Configurations validées"):
            validate.proxies(cluster, proxies)
            if nodes:
                validate.patroni(cluster, nodes)
            elif having(reloadable.PARAMETERS):
                validate.settings(cluster)
