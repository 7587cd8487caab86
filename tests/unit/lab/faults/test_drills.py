"""Tests of the containers that each DR drill affects, and of how its outcome is checked."""

from __future__ import annotations

from dataclasses import replace

import pytest

from citadelle.lab.faults import containers, drills, outcome
from citadelle.lab.load.ledger import Entry, WriteOutcome, compare
from citadelle.lab.load.result import Mark, Second
from citadelle.lab.report import chaos_report
from tests.unit import chaos_lab
from tests.unit.chaos_lab import QUIET
from tests.unit.recovery.test_takeover_plan import TOPOLOGY

# The mark was set, and no error followed it.
SILENT = replace(QUIET, phases={drills.BACK: 0})
LOSES = chaos_lab.fault(loses_nothing=False, quiet=(drills.BACK,))


def test_site_list_omits_network_holders() -> None:
    """A site's list leaves out the containers that only hold a network namespace."""
    assert drills.site(TOPOLOGY, remote=True) == [
        *("etcd3", "pg3", "pg3-gw", "haproxy2", "pgbouncer2", "backup1", "watch1"),
    ]
    assert len(drills.site(TOPOLOGY, remote=False)) == 8  # 2 etcd, 2 pg, 2 gateways, 2 proxies


@pytest.mark.parametrize("remote", [False, True])
def test_what_a_drill_kills_comes_back(remote: bool) -> None:
    """This includes the backup and monitoring nodes."""
    assert {*drills.site(TOPOLOGY, remote=remote)} <= {*containers.order(TOPOLOGY)}


@pytest.mark.parametrize(
    ("lost_at", "problems"),
    [((11.0, 12.0), 0), ((9.0, 12.0), 1), ((11.0, 14.0), 1)],
    ids=["dedans", "avant", "après"],
)
def test_a_loss_is_held_against_the_bound(lost_at: tuple[float, float], problems: int) -> None:
    """Every lost write must fall within the window that was announced to the operator."""
    pooled = replace(SILENT, lost=3, lost_at=lost_at)
    seen = chaos_lab.outcome(fault=LOSES, pooled=pooled, foretold=(10.0, 13.0))

    assert len(seen.problems()) == problems


def test_unannounced_loss_is_a_failure() -> None:
    """An unannounced loss is a failure, even for a fault that is allowed to lose writes."""
    pooled = replace(SILENT, lost=1, lost_at=(11.0, 11.0))

    assert (
        "hors de la perte annoncée" in chaos_lab.outcome(fault=LOSES, pooled=pooled).problems()[0]
    )


def test_no_error_during_the_switchover_back() -> None:
    """Errors during the outage itself are not counted."""
    noisy = replace(QUIET, phases={"dr.promote": 40, drills.BACK: 2})

    found = chaos_lab.outcome(fault=LOSES, pooled=noisy)

    assert found.problems() == [f"2 erreurs par le pooler après « {drills.BACK} »"]
    assert not chaos_report.survived([found])


def test_missing_switchover_mark_is_a_problem() -> None:
    """If the switchover back never began, it cannot be reported as free of errors."""
    noisy = replace(QUIET, phases={"dr.promote": 40})
    found = chaos_lab.outcome(fault=LOSES, pooled=noisy)

    (problem,) = found.problems()
    assert f"repère « {drills.BACK} » absent" in problem
    assert chaos_lab.outcome(fault=LOSES, pooled=SILENT).problems() == []
    assert not chaos_report.survived([found])


def test_errors_are_counted_by_phase() -> None:
    """A phase runs from its mark to the next mark, or to the end."""
    seconds = tuple(
        Second(at, 0, errors, None, None, None) for at, errors in enumerate([1, 2, 4, 8])
    )
    marks = (Mark(1.4, "panne"), Mark(3.2, "fin"))
    result = replace(chaos_lab.result(), seconds=seconds, marks=marks)

    assert outcome.phases(result) == {"panne": 6, "fin": 8}
    assert outcome.phases(replace(result, marks=())) == {}


def test_when_lost_writes_were_acknowledged() -> None:
    """The verdict gives the client's time of the first and the last lost write."""
    sent = [
        Entry(WriteOutcome.ACKNOWLEDGED, 0, number, 100.0 + number, 1, 2) for number in range(4)
    ]
    found = compare(sent, [(0, 0), (0, 3)])

    assert (found.lost, found.lost_first_at, found.lost_last_at) == (2, 101.0, 102.0)
