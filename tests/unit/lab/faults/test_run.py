"""Test the order of the steps of a fault experiment, and that it leaves nothing broken."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from contextlib import nullcontext

import pytest

from citadelle.base import signals, waiting
from citadelle.base.errors import CitadelleError
from citadelle.lab.faults import background, cleanup, run
from citadelle.lab.faults.fault import FaultContext
from citadelle.lab.faults.probes import Answer, Sample, SplitBrainDetector
from tests.unit import chaos_lab, factory
from tests.unit.chaos_lab import Lab

STEPS = [
    "sain ?",
    "veilleur",
    "charges",
    "panne",
    "remise",
    "sain ?",
    "sain ?",
    "fin charges",
    "fin veilleur",
]


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the waits that only a real cluster needs."""
    monkeypatch.setattr(waiting, "POLL_SECONDS", 0.001)
    monkeypatch.setattr(run, "TAIL_SECONDS", 0.0)
    monkeypatch.setattr(run, "READY_SECONDS", 0.01)


def raising(error: BaseException) -> Callable[[FaultContext], None]:
    """Return an action that fails."""

    def action(_context: FaultContext) -> None:
        raise error

    return action


def test_unhealthy_before_provokes_nothing() -> None:
    """A fault on a sick cluster proves nothing, and could lose data."""
    lab = Lab(["etcd2 ne répond pas"])
    fault = chaos_lab.fault(inject=lab.note("panne"), restore=lab.note("remise"))

    with pytest.raises(CitadelleError, match="etcd2 ne répond pas"):
        run.once(fault, chaos_lab.context(), lab.tools())
    assert set(lab.journal) == {"sain ?"}


def test_no_acknowledged_write_before_provokes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """A watcher that sees nothing at rest would see nothing during the fault."""
    monkeypatch.setattr(run, "BASELINE_SECONDS", 0.01)
    lab = Lab([])
    monkeypatch.setattr(lab, "watching", lambda: nullcontext(SplitBrainDetector()))
    fault = chaos_lab.fault(inject=lab.note("panne"))

    with pytest.raises(CitadelleError, match="Veilleur"):
        run.once(fault, chaos_lab.context(), lab.tools())
    assert "panne" not in lab.journal


@pytest.mark.parametrize("blind", ["pg2", "haproxy1"])
def test_blind_probe_provokes_nothing(monkeypatch: pytest.MonkeyPatch, blind: str) -> None:
    """A second primary can be detected only by the probe that reaches it."""
    monkeypatch.setattr(run, "BASELINE_SECONDS", 0.01)
    lab = Lab([])
    lab.blind = blind
    fault = chaos_lab.fault(inject=lab.note("panne"))

    with pytest.raises(CitadelleError, match=f"{blind} : aucune réponse au veilleur"):
        run.once(fault, chaos_lab.context(), lab.tools())
    assert "panne" not in lab.journal


def test_a_load_that_does_not_write_provokes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a load would lose no write, whatever the fault did."""
    monkeypatch.setattr(run, "FIRST_WRITE_SECONDS", 0.01)
    lab = Lab([])
    lab.loads.unheard = lambda: ["pooler"]
    fault = chaos_lab.fault(inject=lab.note("panne"))

    with pytest.raises(CitadelleError, match=r"Charges à l'œuvre.*écriture acquittée \(pooler\)"):
        run.once(fault, chaos_lab.context(), lab.tools())
    assert "panne" not in lab.journal


def test_probe_that_stays_blind_after_the_fault_fails_the_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its answers before the fault cannot show that its server accepted no write afterwards."""
    monkeypatch.setattr(run, "RESUME_SECONDS", 0.01)
    lab = Lab([])
    lab.blinded = "pg1"
    found = run.once(chaos_lab.fault(), chaos_lab.context(), lab.tools())

    assert found.blind() == ["veilleur aveugle : aucune réponse de pg1 après la panne"]
    assert found.problems() == found.blind()


def test_load_that_never_writes_again_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a target for the outage, the writes of before the fault would be enough."""
    monkeypatch.setattr(run, "RESUME_SECONDS", 0.01)
    lab = Lab([])
    lab.loads.unheard = lambda since=None: [] if since is None else ["pooler"]
    found = run.once(chaos_lab.fault(), chaos_lab.context(), lab.tools())

    assert found.problems() == ["aucune écriture acquittée (pooler) après le retour à la santé"]


def test_health_is_checked_only_once_writes_have_resumed() -> None:
    """Its commands would take the CPU from the failover that is being measured."""
    lab = Lab([])
    counts = iter([40, 48, 48, 200, 300])

    def acknowledged():
        count = next(counts)
        lab.journal.append(count)
        return {"pooler": count}

    lab.loads.acknowledged = acknowledged
    run.once(chaos_lab.fault(restore=lab.note("remise")), chaos_lab.context(), lab.tools())

    assert lab.journal[lab.journal.index("remise") :][1:6] == [40, 48, 48, 200, "sain ?"]


def test_background_work_that_stops_early_is_a_missed_target() -> None:
    """The fault, or the samples on which it is judged, would cover only a part of its duration."""
    tried = threading.Event()

    def refused() -> None:
        tried.set()
        raise CitadelleError("le moteur refuse")

    def inject(context: FaultContext) -> None:
        background.repeat(context, 0.0, refused)
        tried.wait()

    fault = chaos_lab.fault(inject=inject, restore=background.end)
    found = run.once(fault, chaos_lab.context(), Lab([]).tools())

    assert found.problems() == ["la panne ou sa mesure s'est interrompue : le moteur refuse"]


def test_restored_when_the_injection_fails() -> None:
    """The fault may have been partly injected."""
    lab = Lab([])
    broken = raising(CitadelleError("le moteur refuse"))
    fault = chaos_lab.fault(inject=broken, restore=lab.note("remise"))
    found = run.once(fault, chaos_lab.context(), lab.tools())

    assert "remise" in lab.journal
    assert found.problems() == ["injection : le moteur refuse"]


def test_restored_when_the_wait_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    lab = Lab([])
    monkeypatch.setattr(run, "wait_for_seconds", failing_wait)
    fault = chaos_lab.fault(inject=lab.note("panne"), restore=lab.note("remise"))

    with pytest.raises(ZeroDivisionError):
        run.once(fault, chaos_lab.context(), lab.tools())
    assert lab.journal == ["sain ?", "veilleur", "charges", "panne", "remise", *STEPS[-2:]]


def failing_wait(_seconds: float, _what: str) -> None:
    """Raise an unexpected exception."""
    raise ZeroDivisionError


def test_restored_on_interrupt() -> None:
    lab = Lab([])
    fault = chaos_lab.fault(inject=raising(KeyboardInterrupt()), restore=lab.note("remise"))

    with pytest.raises(KeyboardInterrupt):
        run.once(fault, chaos_lab.context(), lab.tools())
    assert "remise" in lab.journal


@pytest.mark.parametrize("number", signals.SIGNALS, ids=lambda number: number.name)
def test_restore_is_not_interrupted(number: signal.Signals) -> None:
    """A second Ctrl-C must not leave a pod cut from its cluster."""
    lab = Lab([])

    def restore(_context: FaultContext) -> None:
        os.kill(os.getpid(), number)
        lab.journal.append("remise")

    run.once(chaos_lab.fault(restore=restore), chaos_lab.context(), lab.tools())

    assert "remise" in lab.journal


def test_failed_restore_triggers_a_full_cleanup(monkeypatch: pytest.MonkeyPatch) -> None:
    """The runner falls back on a full cleanup, and reports what that could not repair."""
    monkeypatch.setattr(cleanup, "undo_all", lambda _cluster: ["pg1 : absent"])
    lab = Lab([])
    fault = chaos_lab.fault(restore=raising(CitadelleError("pg1 ne repart pas")))
    found = run.once(fault, chaos_lab.context(), lab.tools())

    assert found.problems() == ["remise en état : pg1 ne repart pas", "pg1 : absent"]


def test_health_that_does_not_come_back() -> None:
    """The wait ends at the fault's deadline, and the report gives the last state."""
    lab = Lab([], ["pg2 ne réplique pas (starting)"])
    found = run.once(chaos_lab.fault(deadline_seconds=0.01), chaos_lab.context(), lab.tools())

    assert found.health_seconds is None
    assert "pg2 ne réplique pas" in found.problems()[0]


def test_held_beyond_the_lease() -> None:
    """Without succession, a fault that needs a failover is also held for the lease's TTL."""
    topology = factory.topology(PATRONI_TTL="44", PATRONI_LOOP_WAIT="1", SUCCESSION_SECONDS="0")

    assert chaos_lab.fault(hold_seconds=8, succeeded=True).hold(topology) == 52
    assert chaos_lab.fault(hold_seconds=8).hold(topology) == 8


def test_explicit_duration_overrides_the_default() -> None:
    """`--duration` overrides the fault's own duration."""
    lab = Lab([])
    found = run.once(chaos_lab.fault(hold_seconds=3600), chaos_lab.context(), lab.tools(), 0.01)

    assert 0.01 <= found.held_seconds < 60


def test_missing_promotion_fails_the_run() -> None:
    found = run.once(chaos_lab.fault(promotes=True), chaos_lab.context(), Lab([]).tools())

    assert found.problems() == ["aucun primaire n'a été promu"]


def test_a_promotion_of_the_judge_is_told() -> None:
    """A write acknowledged on a newer timeline during the fault counts as a promotion."""
    lab = Lab([])
    promotion = lab.seen(Sample("pg2", 99, 99.1, Answer.ACKNOWLEDGED, "pg2", 2))
    fault = chaos_lab.fault(promotes=True, inject=promotion)

    assert run.once(fault, chaos_lab.context(), lab.tools()).problems() == []


@pytest.mark.parametrize("name", ["", "pg1"])
def test_old_primary_is_named_only_if_looked_up(name: str) -> None:
    """The outcome names the old primary only if the fault had looked it up."""
    context = chaos_lab.context()
    if name:
        vars(context)["primary"] = name

    assert run.once(chaos_lab.fault(), context, Lab([]).tools()).old_primary == name


def test_answers_while_the_fault_lasts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the answers between the injection and the restoration are counted."""
    lab = Lab([])
    refused = lab.seen(Sample("pg1", 0, 0.1, Answer.REFUSED))
    silent = lab.seen(Sample("pg1", 0, 0.1, Answer.SILENT))
    monkeypatch.setattr(
        run, "wait_for_seconds", lambda _s, what: silent() if "Panne" in what else None
    )
    fault = chaos_lab.fault(inject=refused, restore=refused)
    found = run.once(fault, chaos_lab.context(), lab.tools())

    assert {
        probe: {k: v for k, v in seen.items() if v} for probe, seen in found.watch.during.items()
    } == {"pg1": {"sans réponse": 1}}


@pytest.mark.parametrize(("hold", "promotes"), [(0.01, None), (0.02, True), (0.03, True)])
def test_shortened_fault_expects_no_response(hold: float, promotes: bool | None) -> None:
    """With a shorter `--duration` the lease may not expire, so no failover is expected."""
    fault = chaos_lab.fault(promotes=True, min_gap_seconds=1, watched=True, hold_seconds=0.02)
    judged = run.once(fault, chaos_lab.context(), Lab([]).tools(), hold).fault

    assert judged.promotes is promotes
    assert (judged.min_gap_seconds is None) == (promotes is None)
    assert judged.watched == bool(promotes)
