"""`invoke chaos.run` and `chaos.restore`: choose faults, play them, and always write the report."""

from __future__ import annotations

from collections.abc import Iterable

from citadelle.apply.state import unlogged
from citadelle.base import pages
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain
from citadelle.base.workspace import SITE
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import cleanup, drills, probes
from citadelle.lab.faults.catalogue import FAULTS, SHORT, named
from citadelle.lab.faults.fault import Fault
from citadelle.lab.faults.outcome import Outcome
from citadelle.lab.faults.run import campaign
from citadelle.lab.faults.soak import Soak
from citadelle.lab.load.mixed_databases import SIMPLE, Profile
from citadelle.lab.report import chaos_report, writer
from citadelle.model.cluster import Cluster
from citadelle.observe import operations


def select_faults(names: str, *, everything: bool) -> tuple[Fault, ...]:
    """Return the faults of a comma-separated list, all of them, or the short set.

    Raises:
        CitadelleError: for a name that is no fault's, or for both choices at once.
    """
    wanted = [name.strip() for name in names.split(",") if name.strip()]
    if wanted and everything:
        raise CitadelleError("--all ou --fault, pas les deux.")
    return FAULTS if everything else named(*(wanted or SHORT))


def check_unlogged(cluster: Cluster, faults: Iterable[Fault], *, accepted: bool) -> None:
    """Refuse faults that may empty UNLOGGED tables; once begun, a fault does not ask again."""
    leader = Patroni(cluster).leader()

    def may_replace_primary(fault: Fault) -> bool:
        if leader and fault in (drills.REMOTE, drills.LINK):
            return cluster.topology.is_remote(leader)
        return fault.promotes is not False

    if any(map(may_replace_primary, faults)):
        unlogged.check(cluster, leader, accepted=accepted)


def play(
    cluster: Cluster,
    faults: Iterable[Fault],
    runs: int,
    hold: float | None,
    profile: Profile = SIMPLE,
    soak: Soak | None = None,
) -> bool:
    """Play the faults, ``runs`` times over; return whether all were survived.

    If an error ends the campaign, the report still holds the outcomes so far.
    """
    operations.check(cluster, operations.Step.INJECT_FAULTS)
    if runs < 1 or (hold is not None and hold <= 0):
        raise CitadelleError("--runs et --duration doivent être positifs.")
    outcomes: list[Outcome] = []

    def seen(outcome: Outcome) -> None:
        outcomes.append(outcome := soak.after(outcome) if soak else outcome)
        writer.show_lines(outcome.problems(), f"    {writer.PROBLEM}")

    try:
        turns = faults if runs == 1 else [*faults] * runs
        campaign(cluster, turns, seen, hold, profile, soak.loading if soak else None)
        if soak:
            outcomes[-1] = soak.end(outcomes[-1])
    finally:
        if outcomes:
            chaos_report.show(outcomes)
            page = chaos_report.write(cluster.topology, outcomes)
            if cluster.topology.several:
                page = pages.keep(page, outcomes[0].fault.name)
            console.print(f"Rapport : {page.relative_to(SITE)}")
            _clear(cluster)
    return chaos_report.survived(outcomes)


def restore(cluster: Cluster) -> bool:
    """Undo whatever a fault may have left; return whether all of it is undone."""
    operations.check(cluster, operations.Step.UNDO_FAULTS)
    problems = cleanup.undo_all(cluster)
    writer.show_lines(problems)
    if not problems:
        console.print("Plus aucune panne provoquée. « invoke status » dit si le cluster est sain.")
    return not problems


def _clear(cluster: Cluster) -> None:
    try:
        probes.clear(cluster)
    except CitadelleError as error:
        console.print(f"La table citadelle_watch reste : {plain(str(error))}")
