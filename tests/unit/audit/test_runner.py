"""Test the audit's verdicts and exit codes, and that no secret reaches its report."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from datetime import UTC, date, datetime

import psycopg
import pytest

from citadelle.audit import deviations, runner
from citadelle.audit.control import Control, Finding
from citadelle.audit.controls import CONTROLS
from citadelle.audit.deviations import Deviation
from citadelle.audit.inspection import versions
from citadelle.audit.limits import KnownLimit
from citadelle.audit.runner import State, Verdict
from citadelle.base.errors import CitadelleError
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from tests.laboratory import NAMES
from tests.unit.factory import CLUSTER

TODAY = date(2026, 11, 22)
ACCEPTED = Deviation("XX-01", "Parce que.", "moi", date(2026, 11, 1), date(2026, 12, 1))
EXPIRED = Deviation("XX-01", "Parce que.", "moi", date(2026, 10, 1), date(2026, 11, 1))


def _control(check: Callable[[Cluster], Finding]) -> Control:
    return Control("XX-01", "Essai", (), check)


def _finding(ok: bool, seen: str = "vu", command: str = "commande") -> Control:
    return _control(lambda _: Finding(ok, seen, command))


def _judge(control: Control, *accepted: Deviation) -> Verdict:
    return runner.run_control(
        "Essais", control, CLUSTER, {d.identifier: d for d in accepted}, TODAY
    )


def _raising(error: Exception) -> Control:
    def check(_cluster: Cluster) -> Finding:
        raise error

    return _control(check)


@pytest.mark.parametrize(
    ("control", "accepted", "state"),
    [
        (_finding(True), [], State.CONFORMING),
        (_finding(False), [], State.FAILING),
        (_finding(False), [ACCEPTED], State.JUSTIFIED),
        (_finding(False), [EXPIRED], State.FAILING),
    ],
)
def test_state_depends_on_the_finding_and_its_deviation(
    control: Control, accepted: list[Deviation], state: State
) -> None:
    """A deviation covers a failure until its review date."""
    assert _judge(control, *accepted).state is state


@pytest.mark.parametrize(
    "error",
    [CitadelleError("muet"), OSError("muet"), psycopg.OperationalError("muet"), KeyError("muet")],
)
def test_no_answer_is_not_conforming(error: Exception) -> None:
    """The state is unknown, the reason is shown, and no deviation applies."""
    verdict = _judge(_raising(error), ACCEPTED)
    assert (verdict.state, "muet" in verdict.seen) == (State.UNKNOWN, True)


def test_fault_of_a_control_itself_is_not_hidden() -> None:
    """A bug in a control must not be reported as a state of the cluster."""
    with pytest.raises(AssertionError):
        _judge(_raising(AssertionError()))


@pytest.mark.parametrize("column", ["seen", "command"])
@pytest.mark.parametrize("name", sorted(CLUSTER.settings.secrets()))
def test_secret_does_not_reach_the_report(name: str, column: str) -> None:
    """A careless control, or a component that repeats a password in its error, leaks nothing."""
    secret = CLUSTER.settings.secrets()[name].reveal()
    verdict = _judge(_finding(False, f"psql {secret}!", f"psql {secret}!"))
    assert getattr(verdict, column) == f"psql [{name}]!"


def test_secret_in_an_error_does_not_reach_the_report() -> None:
    secret = CLUSTER.settings.postgres_password.reveal()
    assert secret not in _judge(_raising(CitadelleError(f"refus de {secret}"))).seen


@pytest.mark.parametrize(
    ("control", "accepted", "failed"),
    [
        (_finding(True), [], False),
        (_finding(False), [ACCEPTED], False),
        (_finding(False), [], True),
        (_raising(OSError("muet")), [], True),
        (_finding(True), [ACCEPTED], True),
    ],
)
def test_report_fails_when_there_is_something_to_decide(
    control: Control, accepted: list[Deviation], failed: bool
) -> None:
    """A failed or unverifiable control, or a stale deviation, makes the audit fail."""
    found = {d.identifier: d for d in accepted}
    now = datetime(2026, 11, 22, tzinfo=UTC)
    verdict = _judge(control, *accepted)
    assert runner.report(CLUSTER.topology, [verdict], {}, found, now).failed is failed


@pytest.mark.parametrize("year", [2000, 2999])
@pytest.mark.parametrize(
    ("control", "state", "failed"),
    [
        (_finding(False), State.KNOWN_LIMIT, False),
        (_finding(True), State.CONFORMING, False),
        (_raising(OSError("muet")), State.UNKNOWN, True),
    ],
)
def test_known_limit_is_never_stale_and_covers_only_a_failure(
    control: Control, state: State, failed: bool, year: int
) -> None:
    limits, now = {"XX-01": KnownLimit("Parce que.")}, datetime(year, 1, 1, tzinfo=UTC)
    verdict = runner.run_control("Essais", control, CLUSTER, limits, now.date())
    found = runner.report(CLUSTER.topology, [verdict], {}, limits, now)

    assert (verdict.state, verdict.deviation) == (state, None)
    assert verdict.limit == ("Parce que." if state is State.KNOWN_LIMIT else None)
    assert (found.failed, found.stale) == (failed, ())


def test_identifiers_are_unique() -> None:
    """A deviation refers to a control by its identifier."""
    count = Counter(control.identifier for control in CONTROLS)
    assert [name for name, n in count.items() if n > 1] == []


def test_identifiers_are_well_formed() -> None:
    """Identifiers have the form XX-01, and are quoted in the deviations file and in reports."""
    bad = [c.identifier for c in CONTROLS if not c.identifier[:2].isupper()]
    bad += [c.identifier for c in CONTROLS if c.identifier[2] != "-" or len(c.identifier) != 5]
    assert bad == []


def test_report_keeps_the_order_of_the_areas(monkeypatch: pytest.MonkeyPatch) -> None:
    """Areas run concurrently, but two reports must be comparable line by line."""
    areas = tuple((f"Aire {n}", (_finding(True),) * n) for n in range(1, 9))
    monkeypatch.setattr(runner, "AREAS", areas)
    monkeypatch.setattr(containers, "health", lambda *_: dict.fromkeys(NAMES, "healthy"))
    monkeypatch.setattr(deviations, "exemptions", lambda *_, **__: {})
    monkeypatch.setattr(versions, "all_reported", lambda _: {})
    found = runner.run(CLUSTER)
    assert [v.area for v in found.verdicts] == [name for name, rows in areas for _ in rows]


@pytest.mark.parametrize(
    ("states", "said"),
    [
        (dict.fromkeys(NAMES, "absent"), "Aucun cluster en marche.*invoke certs up"),
        (dict.fromkeys(NAMES, "exited"), "Aucun cluster en marche"),
        (dict.fromkeys(NAMES, "healthy") | {"pg2": "exited"}, "Arrêtés : pg2"),
    ],
    ids=["absent", "arrêté", "en partie"],
)
def test_cluster_that_does_not_run(
    monkeypatch: pytest.MonkeyPatch, states: dict[str, str], said: str
) -> None:
    """One error is clearer than a hundred controls that cannot be verified."""
    monkeypatch.setattr(containers, "health", lambda *_: states)
    with pytest.raises(CitadelleError, match=said):
        runner.run(CLUSTER)
