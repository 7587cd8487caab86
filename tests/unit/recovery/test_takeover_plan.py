"""Test what forbids a takeover, and the confirmation sentence that the operator must type."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.recovery.dr import takeover_plan
from citadelle.recovery.dr.assessment import Assessment, Candidate, LostNode
from citadelle.recovery.dr.data_loss import ReplicaProgress
from citadelle.recovery.dr.quorum import MemberState
from tests.unit import factory

TOPOLOGY = factory.topology()
NOON = datetime(2026, 11, 28, 12, tzinfo=UTC)
BOTH = frozenset({"root", "patroni"})
PAST = MemberState(("etcd3",), BOTH, BOTH, open_to_all=False, leader="pg1", optime=1200)
REMOTE = Candidate("pg3", "replica", 2, ReplicaProgress(1000, 1000, NOON))
DEAD = tuple(LostNode(name, {name: "exited"}, "") for name in ("etcd1", "etcd2", "pg1", "pg2"))


def assessment(**changes: Any) -> Assessment:  # noqa: ANN401  # fields of Assessment
    """Return the assessment of a lost preferred site, with ``changes`` applied."""
    usual: dict[str, Any] = {"at": NOON + timedelta(seconds=9), "lost": DEAD, "remote": REMOTE}
    usual |= {"quorum": (), "etcd_state": PAST, "etcd_problem": "", "stopped": NOON}
    return Assessment(**usual | changes)


def plan_for(**changes: Any) -> takeover_plan.PromotionPlan:  # noqa: ANN401  # fields of Assessment
    """Return the plan for such an assessment."""
    return takeover_plan.plan(TOPOLOGY, "pg3", assessment(**changes))


def test_lost_site_allows_the_takeover() -> None:
    """Nothing blocks the takeover, and the confirmation names the node and the lost site."""
    found = plan_for()

    assert (found.blockers, found.living) == ([], [])
    assert found.sentence == "promouvoir pg3, dc1 est perdu"


def test_a_site_that_nobody_saw_stop() -> None:
    """The site may keep acknowledging writes, so the loss is unknown."""
    assert "perte inconnue" in plan_for(stopped=None).sentence


@pytest.mark.parametrize(
    "changes",
    [
        {"quorum": ("etcd1", "etcd3")},
        {"lost": (LostNode("pg1", {"pg1": "healthy"}, "primary, running", living=True),)},
        {"lost": (LostNode("pg2", {"pg2": "paused"}, ""),)},
    ],
    ids=["quorum", "primaire", "figé"],
)
def test_responding_site_needs_an_explicit_confirmation(changes: dict[str, Any]) -> None:
    """To override the refusal, the operator must confirm that the site still answers."""
    found = plan_for(**changes)

    assert len(found.living) == 1
    assert found.sentence.endswith("bien que dc1 réponde")


@pytest.mark.parametrize(
    "changes",
    [
        {"etcd_state": None},
        {"remote": Candidate("pg3", "replica", 2, ReplicaProgress(None, None, None))},
    ],
    ids=["etcd", "PostgreSQL"],
)
def test_unknown_lag_is_stated_in_the_confirmation(changes: dict[str, Any]) -> None:
    """The takeover is allowed, but the confirmation states that the loss is unknown."""
    found = plan_for(**changes)

    assert found.blockers == []
    assert "perte inconnue" in found.sentence


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        (
            {"remote": Candidate("pg3", "?", 0, ReplicaProgress(None, None, None), "muet")},
            "ne répond pas",
        ),
        (
            {"remote": Candidate("pg3", "primary", 2, ReplicaProgress(None, None, None))},
            "déjà le primaire",
        ),
        ({"etcd_state": None, "etcd_problem": "etcd3 : WAL illisible"}, "WAL illisible"),
        ({"etcd_state": MemberState(("etcd3",), BOTH, BOTH, True, "", None)}, "authentification"),
        (
            {"etcd_state": MemberState(("etcd3",), frozenset(), BOTH, False, "", None)},
            "patroni, root",
        ),
        (
            {"etcd_state": MemberState(("etcd1", "etcd3"), BOTH, BOTH, False, "", None)},
            "membres du quorum",
        ),
    ],
)
def test_what_cannot_be_overridden(changes: dict[str, Any], said: str) -> None:
    """In these cases the remote site could not take over, or already has."""
    assert said in " ".join(plan_for(**changes).blockers)


@pytest.mark.parametrize(
    ("node", "said"),
    [("pg1", "est dans dc1"), ("pg9", "pas un PostgreSQL"), ("etcd3", "pas un PostgreSQL")],
)
def test_wrong_node_is_refused(node: str, said: str) -> None:
    with pytest.raises(CitadelleError, match=said):
        takeover_plan.check_node(TOPOLOGY, node)


THREE = {"datacenters": ["dc1", "dc2", "dc3"]}


@pytest.mark.parametrize(
    ("variables", "said"),
    [
        ({"pg3": {"priority": 0}}, "priority de pg3 : 0"),
        ({"etcd3": {"datacenter": "dc1"}}, "0 membres d'etcd hors de dc1"),
        (
            THREE | {"etcd2": {"datacenter": "dc2"}, "etcd3": {"datacenter": "dc3"}},
            "2 membres d'etcd hors de dc1",
        ),
    ],
)
def test_a_layout_without_a_takeover(variables: dict[str, Any], said: str) -> None:
    """In these layouts, the remote node either cannot be promoted or is promoted automatically."""
    topology = factory.topology(**variables)

    with pytest.raises(CitadelleError, match=said):
        takeover_plan.check_node(topology, "pg3")
