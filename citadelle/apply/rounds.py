"""Carry out one round of a change: a move, a start, or the actions on running nodes."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from citadelle.apply import dispatch, startup
from citadelle.apply.checks import libraries
from citadelle.apply.components import installation
from citadelle.apply.degraded import access_changes
from citadelle.apply.nodes import disk_moves, join, node_moves
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import rollout
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.plan.planner import Plan
from citadelle.apply.plan.rollout import Scope
from citadelle.apply.record import recording
from citadelle.base import files
from citadelle.databases import extensions
from citadelle.deploy import compose, images, reloadable, validate
from citadelle.observe import operations


def carry_out(operation: OperationContext, plan: Plan, scope: Scope) -> Scope:
    """Carry out a plan, or only its start step; return the scope of the next round."""
    cluster, steps = operation.cluster, operation.steps
    if plan.of(Kind.MOVE):
        operations.check(cluster, operations.Step.APPLY)
        installation.ensure_images(cluster, steps)
        node_moves.run(cluster, steps)
        return scope

    _require_libraries(operation, plan)
    access_changes.withdraw(cluster, plan)
    if replacements := plan.of(Kind.REPLACE_ALL):
        _replace_all(operation, replacements[0])
        return scope

    moving = set() if scope.node else {move.node for move in plan.observed.moves}
    on_full_disk = set(disk_moves.on_full_disk(cluster, moving))
    starts_cluster = any(not action.containers for action in plan.of(Kind.START, Kind.ADD))
    if on_full_disk or starts_cluster:
        if joining := join.joining_nodes(cluster):
            join.add(cluster, joining, steps)
            return replace(scope, balancers_first=True)
        full_replicas = on_full_disk - {plan.observed.health.leader}
        spare = plan.serving - full_replicas
        startup.start(cluster, steps, spare)
        return scope

    _change_running_nodes(operation, plan)
    return replace(scope, force=False)


def _replace_all(operation: OperationContext, action: Action) -> None:
    """Replace every container at once, which interrupts the service."""
    cluster, steps = operation.cluster, operation.steps
    if action.changes:
        installation.ensure_images(cluster, steps)
        # Leave a marker: after compose.env is rewritten, nothing else shows that the old and the
        # new containers are incompatible.
        environment = compose.env_file(compose.wanted(cluster))
        files.replace(cluster.home.replacing, environment.encode())
    startup.start(cluster, steps)


def _change_running_nodes(operation: OperationContext, plan: Plan) -> None:
    """Validate and record the new configuration, then run the plan's actions in order."""
    cluster, steps = operation.cluster, operation.steps
    if not plan.online or plan.observed.edition != images.current_edition():
        installation.ensure_images(cluster, steps)
    _validate(operation, plan)
    recording.record(cluster)
    compose.write(cluster)
    if not plan.online:
        disk_moves.move_stopped(cluster, steps)
    image = images.name(cluster.topology, "pod")
    deliver = partial(dispatch.deliver_files, operation, image, None)
    dispatch.perform(operation, plan.actions, deliver)


def _require_libraries(operation: OperationContext, plan: Plan) -> None:
    """Refuse new images on which a database would lose an extension, and libraries that fail."""
    topology, leader = operation.cluster.topology, plan.observed.health.leader
    starts = plan.of(Kind.START, Kind.ADD, Kind.REPLACE_ALL)
    if starts and libraries.changed(operation.cluster, plan.observed.record):
        # A start only validates PostgreSQL's files once it has replaced the other containers.
        installation.ensure_images(operation.cluster, operation.steps)
        validate.settings(operation.cluster)
    if leader and rollout.new_image(plan.desired, plan.observed, leader):
        installation.build_images(operation.cluster, operation.steps)
        extensions.require_libraries(topology, leader, topology)
        libraries.check_new_image(operation.cluster, plan, leader)


def _validate(operation: OperationContext, plan: Plan) -> None:
    """Validate the new configurations with HAProxy, Patroni and PostgreSQL before any delivery."""
    cluster = operation.cluster
    deliveries = plan.of(Kind.DELIVER)

    def receiving(*paths: str) -> list[str]:
        return [action.target for action in deliveries if set(paths) & set(action.files)]

    proxies = receiving("haproxy.cfg", "cancel.lua", "checks.lua")
    patroni_nodes = receiving("patroni.yml")
    postgres_nodes = receiving(reloadable.PARAMETERS)
    if not (proxies or patroni_nodes or postgres_nodes):
        return
    with operation.steps.step("Configurations validées"):
        validate.proxies(cluster, proxies)
        if patroni_nodes:
            validate.patroni(cluster, patroni_nodes)
        elif postgres_nodes:
            validate.settings(cluster)
