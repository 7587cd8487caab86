"""Tests of which outcomes of a fault count as problems."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from citadelle.lab.faults import outcome
from citadelle.lab.faults.catalogue import named
from citadelle.lab.faults.fault import Fault
from citadelle.lab.faults.outcome import EndpointStats, ProbeStats
from citadelle.lab.faults.probes import Answer
from citadelle.lab.report import chaos_report
from citadelle.lab.report.chaos_report import summarise
from tests.unit import chaos_lab
from tests.unit.chaos_lab import QUIET, SEEN

TARGET = chaos_lab.fault(max_gap_seconds=4, max_pooled_errors=2)
PROMOTES = chaos_lab.fault(promotes=True)
STAYS = chaos_lab.fault(promotes=False)
STOPS = chaos_lab.fault(min_gap_seconds=1)
WATCHED = chaos_lab.fault(watched=True)
PROMOTED = replace(SEEN, promoted=True)
# A load that wrote nothing would trivially lose nothing and meet every target.
NOTHING = replace(QUIET, writes=0, gap=None)
BAD = {
    "perdue": ({"pooled": replace(QUIET, lost=1)}, "1 écriture acquittée perdue (pooler)"),
    "perdue en direct": ({"direct": replace(QUIET, lost=2)}, "2 écritures acquittées perdues"),
    "fantôme": ({"direct": replace(QUIET, phantom=3)}, "3 écritures fantômes (direct)"),
    "inconnue": ({"pooled": replace(QUIET, unknown="muet")}, "écritures acquittées non comparées"),
    "coupure": ({"fault": TARGET, "pooled": replace(QUIET, gap=4.1)}, "4,1 s sans écriture"),
    "aucune écriture": ({"pooled": NOTHING}, "aucune écriture acquittée (pooler)"),
    "aucune en direct": ({"direct": NOTHING}, "aucune écriture acquittée (direct)"),
    "erreurs": ({"fault": TARGET, "pooled": replace(QUIET, errors={"x": 3})}, "3 erreurs"),
    "deux primaires": (
        {"watch": ProbeStats(9, 9, 1, ("pg1 après pg2",))},
        "deux primaires (1 fois)",
    ),
    "veilleur aveugle": ({"watch": ProbeStats(9, 0, 0)}, "n'a vu aucune écriture"),
    "sans promotion": ({"fault": PROMOTES}, "aucun primaire n'a été promu"),
    "promotion": ({"fault": STAYS, "watch": PROMOTED}, "alors que rien ne devait l'être"),
    "sans coupure": ({"fault": STOPS}, "0,2 s sans écriture (au moins 1 s attendues)"),
    "incident": ({"incidents": ("pas sain",)}, "pas sain"),
}


def gaps(*seconds: float) -> list[Any]:
    """Return runs of the fault with a target, with these gaps."""
    return [
        chaos_lab.outcome(fault=TARGET, pooled=replace(QUIET, gap=gap, errors={"08006": n}))
        for n, gap in enumerate(seconds)
    ]


def test_a_fault_that_is_survived() -> None:
    assert chaos_lab.outcome(fault=TARGET).problems() == []


@pytest.mark.parametrize(
    "changes",
    [
        {"fault": PROMOTES, "watch": PROMOTED},
        {"fault": STAYS},
        {"fault": STOPS, "pooled": replace(QUIET, gap=1.0)},
        {"watch": PROMOTED},
    ],
    ids=["promotion", "sans promotion", "coupure", "l'une ou l'autre"],
)
def test_a_fault_that_had_its_effect(changes: dict[str, Any]) -> None:
    assert chaos_lab.outcome(**changes).problems() == []


@pytest.mark.parametrize("seconds", [12.0, None], ids=["succession", "bail"])
def test_primary_without_etcd_is_replaced_either_way(seconds: float | None) -> None:
    """Patroni may demote it as late as the end of its lease; somebody must be promoted."""
    (fault,) = named("primaire-sans-etcd")
    run = chaos_lab.outcome(fault=fault, succession_seconds=seconds)

    assert replace(run, watch=PROMOTED).effect() == []
    assert run.effect() == ["aucun primaire n'a été promu"]


def test_no_effect_in_one_run_of_many() -> None:
    """A run in which the fault had no effect fails, whatever the other runs did."""
    runs = [chaos_lab.outcome(fault=PROMOTES, watch=w) for w in (PROMOTED, SEEN, PROMOTED)]
    (line,) = summarise(runs)

    assert line.problems == ("essai 2 : aucun primaire n'a été promu",)
    assert not chaos_report.survived(runs)


@pytest.mark.parametrize(
    ("answers", "blind"),
    [
        ({}, True),
        ({Answer.UNREACHABLE: 14}, True),
        ({Answer.SILENT: 1, Answer.UNREACHABLE: 13}, True),
        ({Answer.SILENT: 2, Answer.UNREACHABLE: 100}, False),
        ({Answer.REFUSED: 5}, False),
        ({Answer.ACKNOWLEDGED: 30}, False),
    ],
    ids=["rien", "injoignable", "coupé en route", "muet", "refus", "acquitte"],
)
@pytest.mark.parametrize("fault", [WATCHED, chaos_lab.fault()], ids=["veillée", "non veillée"])
def test_a_watcher_who_did_not_reach_the_old_primary(
    answers: dict[str, int], blind: bool, fault: Fault
) -> None:
    """A probe that never reached the old primary cannot show that it accepted no write."""
    others: dict[str, int] = {Answer.ACKNOWLEDGED: 99}
    during = {"pg1": answers, "pg2": others}
    found = chaos_lab.outcome(
        fault=fault, watch=replace(SEEN, during=during), old_primary="pg1"
    ).dual()

    assert bool(found) == (blind and fault.watched)
    assert all("veilleur aveugle : ancien primaire (pg1)" in problem for problem in found)


@pytest.mark.parametrize(("changes", "problem"), BAD.values(), ids=BAD)
def test_each_bad_outcome_gives_one_problem(changes: dict[str, Any], problem: str) -> None:
    (found,) = chaos_lab.outcome(**changes).problems()

    assert problem in found


def test_direct_errors_are_no_problem() -> None:
    """A direct client has to reconnect by itself, so its errors are only reported."""
    direct = replace(QUIET, errors={"08006": 50}, gap=60.0)

    assert chaos_lab.outcome(fault=TARGET, direct=direct).problems() == []


def test_endpoint_stats_come_from_the_load_result() -> None:
    found = outcome.endpoint_stats(
        chaos_lab.result(lost=1, phantom=2, gap=3.0, errors={"57P01": 4})
    )

    assert found == EndpointStats(1, 2, 0, 1000, 3.0, {"requête : 57P01": 4})


def test_from_a_load_that_wrote_nothing() -> None:
    """The gap is undefined, so that a run without any write cannot meet a target."""
    result = replace(chaos_lab.result(gap=3.0), writes=0)

    assert outcome.endpoint_stats(result) == EndpointStats(0, 0, 0, 0, None)


def test_a_load_without_a_write_in_one_run_of_many() -> None:
    """The medians of the other runs must not hide it."""
    runs = [chaos_lab.outcome(fault=TARGET), chaos_lab.outcome(fault=TARGET, pooled=NOTHING)]
    (line,) = summarise(runs)

    assert line.problems == ("essai 2 : aucune écriture acquittée (pooler) : rien à perdre",)


def test_target_applies_to_the_median_gap() -> None:
    """The target applies to the median gap, and the worst gap is only reported."""
    (line,) = summarise(gaps(1.0, 1.5, 2.0, 2.5, 30.0))

    assert (line.runs, line.gap, line.worst_gap, line.pooled_errors) == (5, 2.0, 30.0, 2)
    assert line.problems == ()


def test_a_median_beyond_the_target() -> None:
    """The problem is reported once for all the runs."""
    (line,) = summarise(gaps(1.0, 5.0, 6.0))

    assert line.problems == ("5,0 s sans écriture (cible : 4 s)",)


def test_a_loss_in_one_run_of_many() -> None:
    """The medians of the other runs must not hide it."""
    runs = [chaos_lab.outcome(), chaos_lab.outcome(pooled=replace(QUIET, lost=1))]
    (line,) = summarise(runs)

    assert line.problems == ("essai 2 : 1 écriture acquittée perdue (pooler)",)
    assert line.lost == 1


def test_survived_needs_a_fault() -> None:
    """A campaign that ran no fault proves nothing."""
    assert not chaos_report.survived([])
    assert chaos_report.survived([chaos_lab.outcome()])
