"""Test the preconditions of a switchover, and which standby it chooses."""

from __future__ import annotations

from typing import Any

import pytest

from citadelle.apply.switchover import candidate
from citadelle.apply.switchover.candidate import LAG_BYTES, choose
from citadelle.model.topology import Topology
from tests.unit import factory

NEAR = factory.topology(datacenters=["dc1", "dc2"], pg3={"datacenter": "dc2"})
LEADER = "pg1"


def member(**changes: object) -> dict[str, Any]:
    """Return Patroni's row for a ready synchronous standby, with ``changes`` applied."""
    row = {"role": "sync_standby", "state": "streaming", "timeline": 4, "lag": 0, "replay_lag": 0}
    return {**row, **changes}


def members(**pg2: object) -> dict[str, dict[str, Any]]:
    """Return a cluster: pg1 leads, pg2 is the synchronous standby, pg3 follows."""
    return {
        "pg1": member(role="leader", state="running"),
        "pg2": member(**pg2),
        "pg3": member(role="replica"),
    }


def problems(node: str, topology: Topology = NEAR, **pg2: object) -> list[str]:
    """Return why this node is refused."""
    return candidate.target_problems(topology, members(**pg2), LEADER, node)


def test_ready_standby_is_accepted() -> None:
    assert problems("pg2") == []


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"role": "replica"}, "n'est pas synchrone"),
        ({"state": "starting"}, "ne réplique pas"),
        ({"lag": LAG_BYTES + 1}, "est en retard"),
        ({"replay_lag": LAG_BYTES + 1}, "est en retard"),
        ({"tags": {"nofailover": True}}, "n'est jamais promu"),
    ],
)
def test_standby_that_is_not_ready(changes: dict[str, Any], reason: str) -> None:
    """Each would lose writes, make clients wait too long, or fail."""
    [found] = problems("pg2", **changes)

    assert reason in found


def test_lag_may_be_unknown() -> None:
    """Patroni reports « unknown » instead of a number, and the standby is then refused."""
    [found] = problems("pg2", lag="unknown")

    assert "retard" in found


def test_priority_zero_is_never_promoted() -> None:
    """The priority in machines.yml applies, whatever Patroni shows."""
    [found] = problems("pg2", factory.topology(pg2={"priority": 0}, pg3={"datacenter": "dc1"}))

    assert "priority: 0" in found


@pytest.mark.parametrize(
    ("node", "reason"),
    [
        ("pg1", "déjà le primaire"),
        ("pg3", "n'est pas synchrone"),
        ("pg9", "inconnu"),
        ("", "aucun réplica synchrone"),
    ],
)
def test_wrong_target_is_refused(node: str, reason: str) -> None:
    """An asynchronous replica may miss acknowledged writes."""
    [found] = problems(node)

    assert reason in found


@pytest.mark.parametrize("state", [{"pause": True}, {"scheduled_switchover": {"at": "demain"}}])
def test_patroni_is_not_ready(state: dict[str, Any]) -> None:
    """A switchover is refused while Patroni is paused or has another one scheduled."""
    assert len(candidate.cluster_problems(state)) == 1


def test_patroni_is_ready() -> None:
    assert candidate.cluster_problems({"members": []}) == []


def test_synchronous_standby_is_chosen() -> None:
    """This is the default when --to is not given."""
    assert choose(NEAR, members()) == "pg2"


def test_no_target_is_chosen_without_a_synchronous_standby() -> None:
    assert choose(NEAR, members(role="replica")) == ""


def test_node_that_leaves_is_not_chosen() -> None:
    """Patroni may make the departing node synchronous while `node.remove` restarts others."""
    assert choose(NEAR, {**members(role="replica"), "pg7": member()}) == ""


def test_preferred_datacentre_is_chosen_first() -> None:
    """With REMOTE_REPLICATION=synchrone, both may be synchronous."""
    both = {**members(), "pg3": member()}

    assert choose(NEAR, both) == "pg2"


def test_highest_priority_wins_within_a_datacentre() -> None:
    """Within a datacentre the highest priority wins, as it does in Patroni."""
    topology = factory.topology(pg2={"priority": 10}, pg3={"priority": 90, "datacenter": "dc1"})

    assert choose(topology, {**members(), "pg3": member()}) == "pg3"
