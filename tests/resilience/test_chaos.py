"""Inject each fault into a cluster under load, and check that the cluster survives it.

The fault must take effect, no write may be lost, there must be one primary at a time, and the
cluster must become healthy again.

The short set is in every verification; the others, and the targets of all, are marked `slow`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.lab.faults import cleanup, outcome, proofs, run
from citadelle.lab.faults.catalogue import FAULTS, SHORT, named
from citadelle.lab.faults.fault import Fault, FaultContext
from citadelle.lab.faults.outcome import Outcome
from citadelle.lab.report import chaos_report
from citadelle.model.cluster import Cluster

pytestmark = pytest.mark.disruptive
# These faults cover each mechanism that no other test exercises under load. tests/busy has the
# killed pod, the overload and the lost site, test_stalls.py has the blocked primary, and
# test_roll.py has the planned changes.
MECHANISMS = named(
    *("postgres-tue", "pod-gele", "pod-isole", "guetteur-fige", "etcd-quorum-perdu"),
    *("patroni-tue-postgres-vivant", "etcd-membre-efface", "passerelle-tuee"),
    *("pgbouncer-tue", "replica-efface", "disque-wal-plein", "lien-coupe"),
    *("primaire-suspendu", "replica-gele", "repartiteur-gele"),
)


def _marks(name: str) -> Iterator[pytest.MarkDecorator]:
    if name not in (fault.name for fault in MECHANISMS):
        yield pytest.mark.variant
    if name not in SHORT:
        yield pytest.mark.slow
    # CI has a switchover under load: tests/busy/test_core.py.
    if name == "postgres-tue":
        yield pytest.mark.essential


EVERY = [pytest.param(fault, id=fault.name, marks=[*_marks(fault.name)]) for fault in FAULTS]
# One fault for each proof, with what that proof says when nothing has happened.
UNSEEN = {
    "postgres-tue": "PostgreSQL n'a pas redémarré",
    "patroni-tue": "ne s'est pas arrêté",
    "pod-gele": "n'est pas figé",
    "patroni-gele": "Patroni n'est pas figé",
    "primaire-saccade": "n'a jamais été figé",
    "pod-isole": "les règles de filtrage manquaient",
    "bascule-planifiee": "est toujours le primaire",
    "ecritures-en-masse": "le WAL n'a avancé que de",
    "patroni-tue-postgres-vivant": "l'init de",
    "wal-bloque": "aucune écriture du WAL n'attend",
    "etcd-membre-efface": "a encore ses données",
    "repartiteur-recharge": "n'a pas changé de processus",
    "replica-efface": "n'a pas eu à refaire ses données",
    "processeur-sature": "les boucles ne tournent que dans 0 conteneur",
    "disque-donnees-plein": "il reste",
    # These two have a second check, which is read too, but which the load alone may satisfy.
    "reseau-lent": "les règles de filtrage manquaient",
    "wal-recycle": "ne s'est pas arrêté",
}


@pytest.fixture(scope="module")
def outcomes(arena: Cluster) -> Iterator[list[Outcome]]:
    """The outcomes of the faults played so far, which are written to reports/ at the end."""
    seen: list[Outcome] = []
    yield seen
    if seen:
        chaos_report.show(seen)
        chaos_report.write(arena.topology, seen)


@pytest.fixture(scope="module", params=EVERY)
def played(request: pytest.FixtureRequest, arena: Cluster, outcomes: list[Outcome]) -> Outcome:
    """One fault, played once for all the tests that look at it."""
    fault: Fault = request.param
    run.require(arena.topology)
    tools = run.instruments(arena)
    try:
        found = run.once(fault, FaultContext(arena), tools)
    except CitadelleError:
        # Undo everything, so that the next fault does not start on a broken cluster.
        cleanup.undo_all(arena)
        raise
    outcomes.append(found)
    return found


def test_nothing_is_lost(played: Outcome) -> None:
    """Every acknowledged write is on the primary afterwards, and no other."""
    assert played.lost() == []


def test_one_primary_at_a_time(played: Outcome) -> None:
    """No sample may show two members that accept writes."""
    assert played.dual() == []


def test_fault_had_its_expected_effect(played: Outcome) -> None:
    """An injection that has no effect would prove nothing."""
    assert played.effect() == []


def test_comes_back_to_health(played: Outcome) -> None:
    """The cluster heals within the fault's deadline, and the experiment itself has no incident."""
    assert played.incidents == ()
    assert played.health_seconds is not None
    if played.fault.promotes:
        assert played.without_standby_seconds > 0


def test_pooled_clients_see_no_error_where_none_is_due(played: Outcome) -> None:
    """A planned operation only makes them wait. Other faults cause no error after a quiet mark."""
    if played.fault.max_pooled_errors == 0:
        assert played.pooled.errors == {}
    assert played.noise() == []


@pytest.mark.slow
def test_meets_its_targets(played: Outcome) -> None:
    """Only pooled clients' errors are checked here; `invoke chaos.run --runs 5` checks times."""
    assert outcome.missed(played.fault, None, played.pooled.error_count) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[] if name == "postgres-tue" else [pytest.mark.variant])
        for name in UNSEEN
    ],
)
def test_fault_that_does_nothing_is_not_survived(
    arena: Cluster, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """The cluster stays healthy and loses nothing, so only the proof can fail the run."""
    monkeypatch.setattr(proofs, "EFFECT_SECONDS", 0.0)
    (fault,) = named(name)
    harmless = replace(fault, inject=lambda _: None, require=None)

    found = run.once(harmless, FaultContext(arena), run.instruments(arena), hold=0.0)

    assert any(UNSEEN[name] in reason for reason in found.unproven), found.unproven
    assert not any("lecture impossible" in reason for reason in found.unproven)
    assert (found.lost(), found.dual(), found.incidents) == ([], [], ())
    assert not chaos_report.survived([found])
