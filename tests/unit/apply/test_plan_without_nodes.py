"""The plan leaves the absent nodes alone, and brings them level when they return."""

from dataclasses import replace

import pytest

from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.diff import plan
from citadelle.apply.plan.rollout import PENDING, Scope
from citadelle.model.topology import Absence
from tests.unit.apply._model import Model, wanted

SITE = "etcd1 etcd2 pg1 pg2 haproxy1 pgbouncer1"


def plan_without(absent, model, goal, scope=PENDING):
    topology = replace(goal.topology, absence=Absence(frozenset(absent.split())))
    seen = model.observe()
    health = replace(
        seen.health,
        topology=topology,
        members=[one for one in seen.health.members if topology.is_present(one.name)],
        containers={n: "healthy" if topology.is_present(n) else "exited" for n in seen.containers},
    )
    running = {name: seen.containers[name] for name in topology.present(seen.containers)}
    seen = replace(seen, health=health, containers=running)
    return plan(replace(goal, topology=topology), seen, scope)


def test_node_gets_what_it_missed_when_it_returns(certified_cluster):
    model = Model(wanted(certified_cluster.home))
    goal = wanted(certified_cluster.home, PG_SETTINGS="work_mem=9MB")

    for action in plan_without("etcd2 pg2", model, goal):
        model.do(action, goal)

    assert plan_without("etcd2 pg2", model, goal) == []
    missed = [(one.kind, one.target) for one in plan(goal, model.observe())]
    assert missed == [(Kind.DELIVER, "pg2"), (Kind.RELOAD, "pg2")]


@pytest.mark.parametrize(
    ("absent", "leader", "variables", "outages", "switchovers"),
    [
        ("", "pg1", {}, "", "pg1"),
        ("etcd2 pg2", "pg1", {"REMOTE_REPLICATION": "secours"}, "etcd1 etcd3 pg1 pg3", "pg1 pg3"),
        ("pg2", "pg1", {"REMOTE_REPLICATION": "asynchrone"}, "pg1 pg3", ""),
        ("pg3", "pg1", {}, "pg1 pg2", "pg1"),
        ("pg3", "pg1", {"SYNCHRONOUS_STRICT": "non"}, "", "pg1"),
        (SITE, "pg3", {}, "etcd3 haproxy2 pg3 pgbouncer2", ""),
    ],
)
def test_roll_announces_its_outages(
    certified_cluster, absent, leader, variables, outages, switchovers
):
    goal = wanted(certified_cluster.home, **variables)

    actions = plan_without(absent, Model(goal, leader), goal, Scope(force=True))

    assert not {one.target for one in actions} & {*absent.split(), "cluster"}
    assert sorted(one.target for one in actions if one.outage) == outages.split()
    assert [one.target for one in actions if one.kind is Kind.SWITCHOVER] == switchovers.split()
