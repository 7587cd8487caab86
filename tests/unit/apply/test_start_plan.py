"""Test that a start is a round of the executor, which alone ends the change."""

from contextlib import nullcontext
from dataclasses import replace

import pytest

from citadelle.apply import executor, finishing, startup
from citadelle.apply.checks import plan_checks
from citadelle.apply.nodes import join
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import diff, planner
from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.planner import Plan
from citadelle.apply.state.observed import Observed
from citadelle.base.progress import Steps
from citadelle.databases.declared import RefusedError
from citadelle.recovery import resumption
from tests.unit.apply._model import Model, wanted

REFUSAL = "base dpi : locale inconnue"


class Site:
    """A cluster that does not exist until it is started; ``done`` lists what happens to it."""

    def __init__(self, cluster):
        self.cluster, self.goal = cluster, wanted(cluster.home)
        self.done, self.refusal = [], ""

    def plan(self, *_):
        seen = Model(self.goal).observe()
        if not self.done:
            absent = dict.fromkeys(seen.health.containers, "absent")
            seen = Observed(replace(seen.health, members=[], etcd=[], containers=absent))
        return Plan(diff.plan(self.goal, seen), self.goal, seen)

    def start(self, _cluster, _steps, spare=()):
        assert not spare
        self.done.append("start")
        if self.refusal:
            raise startup.RefusedAtStartError(self.refusal)

    def finish(self, _operation, plan):
        self.done.append(f"finish on {plan.observed.health.leader}")


@pytest.fixture(params=["", REFUSAL], ids=["accepted", "refused"])
def site(request, certified_cluster, monkeypatch):
    found = Site(certified_cluster)
    found.refusal = request.param
    monkeypatch.setattr(planner, "make", found.plan)
    monkeypatch.setattr(plan_checks, "checked", lambda _cluster, plan, *_, **__: plan)
    monkeypatch.setattr(plan_checks, "check_declared", lambda *_: None)
    monkeypatch.setattr(executor.disk_moves, "resume", lambda *_: False)
    monkeypatch.setattr(join, "joining_nodes", lambda _: ())
    monkeypatch.setattr(startup, "start", found.start)
    monkeypatch.setattr(finishing, "finish", found.finish)
    return found


def outcome(site):
    return pytest.raises(RefusedError, match=REFUSAL) if site.refusal else nullcontext()


def test_first_start_is_approved_and_finished_even_if_a_declaration_is_refused(site):
    """The end of a change takes the first backup."""
    approved = []

    with outcome(site):
        executor.run(OperationContext(site.cluster), approve=approved.append)

    assert [[action.kind for action in plan.actions] for plan in approved] == [[Kind.START]]
    assert site.done == ["start", "finish on pg1"]


def test_recovery_leaves_a_backup_even_if_a_declaration_is_refused(site, monkeypatch):
    monkeypatch.setattr(resumption.backups, "ensure_first", lambda *_: site.done.append("backup"))
    monkeypatch.setattr(resumption.etcd_member, "place_leader", lambda *_: None)
    monkeypatch.setattr(resumption.disk_moves, "clean_up", lambda _: None)

    with outcome(site):
        resumption.resume_service(site.cluster, Steps())

    assert site.done == ["start", "backup"]
