"""Run every control on the cluster, and match the failures with known limits and deviations."""

from __future__ import annotations

import tarfile
from collections import Counter
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime
from enum import StrEnum

import httpx
import psycopg

from citadelle.audit import deviations as reviewed
from citadelle.audit.control import Control, Finding
from citadelle.audit.controls import AREAS
from citadelle.audit.deviations import Deviation, Exemptions
from citadelle.audit.inspection import versions
from citadelle.audit.limits import KnownLimit
from citadelle.audit.reads import fresh
from citadelle.base import progress
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import passwords
from citadelle.model.topology import Topology

# These errors mean that a component did not answer, or that its answer was malformed.
UNANSWERED = (
    CitadelleError,
    OSError,
    psycopg.Error,
    httpx.HTTPError,
    tarfile.TarError,
    LookupError,
    ValueError,
)


class State(StrEnum):
    """The outcome of a control, in the words of the report."""

    CONFORMING = "conforme"
    KNOWN_LIMIT = "limite connue"
    JUSTIFIED = "écart justifié"
    FAILING = "non conforme"
    UNKNOWN = "non vérifiable"


# This many areas run in parallel: enough to hide the waits, and few enough for two cores.
AT_ONCE = 4
FAILURES = (State.FAILING, State.UNKNOWN)


@dataclass(frozen=True)
class Verdict:
    """A control and its outcome.

    ``deviation`` is set when the site accepts its failure, and ``limit`` explains a known limit.
    """

    area: str
    identifier: str
    title: str
    references: tuple[str, ...]
    state: State
    seen: str
    command: str
    deviation: Deviation | None = None
    limit: str | None = None


@dataclass(frozen=True)
class Report:
    """The result of one audit, with the secrets masked."""

    cluster: str
    date: datetime
    versions: Mapping[str, str]
    verdicts: tuple[Verdict, ...]
    stale: tuple[str, ...]

    @property
    def counts(self) -> dict[State, int]:
        """The number of controls that ended in each state."""
        found = Counter(verdict.state for verdict in self.verdicts)
        return {state: found[state] for state in State}

    @property
    def failed(self) -> bool:
        """Whether a control failed or could not be verified, or a deviation is stale."""
        return bool(self.stale) or any(self.counts[state] for state in FAILURES)


def run(cluster: Cluster) -> Report:
    """Run every control on the cluster and return the report.

    Raises:
        CitadelleError: when the cluster does not run, or the deviations cannot be read.
    """
    containers.require_running(cluster)
    exemptions = reviewed.exemptions(cluster.home.path, several=cluster.topology.several)
    now = datetime.now(UTC)
    cluster = fresh(cluster)
    steps = Steps()
    verdicts = _verdicts(cluster, exemptions, now.date(), steps)
    with steps.step("Versions"):
        reported = versions.all_reported(cluster)
    return report(cluster.topology, verdicts, reported, exemptions, now)


def _verdicts(cluster: Cluster, exemptions: Exemptions, today: date, steps: Steps) -> list[Verdict]:
    """Run several areas in parallel, because most of the time is spent waiting for the engine.

    Two threads may make the same read before it is cached, which is harmless.
    """

    def area(name: str, controls: Sequence[Control]) -> list[Verdict]:
        return [run_control(name, control, cluster, exemptions, today) for control in controls]

    pool = ThreadPoolExecutor(AT_ONCE)
    verdicts: list[Verdict] = []
    try:
        # Start from the end, because the search for secrets is there and takes longest.
        pending = {name: pool.submit(area, name, rows) for name, rows in reversed(AREAS)}
        count = sum(len(controls) for _, controls in AREAS)
        with steps.step(f"{count} contrôles en {len(AREAS)} domaines, plusieurs à la fois"):
            for name, _ in AREAS:
                verdicts += pending[name].result()
    finally:
        pool.shutdown(cancel_futures=True)
    return verdicts


def report(
    topology: Topology,
    verdicts: Sequence[Verdict],
    found: Mapping[str, str],
    exemptions: Exemptions,
    now: datetime,
) -> Report:
    """Build the report of these verdicts, with the deviations that they make stale."""
    passed = {verdict.identifier: verdict.state is State.CONFORMING for verdict in verdicts}
    deviations = {name: one for name, one in exemptions.items() if isinstance(one, Deviation)}
    stale = tuple(reviewed.stale(deviations, passed, now.date()))
    return Report(topology.settings.cluster_name, now, dict(found), tuple(verdicts), stale)


def run_control(
    area: str,
    control: Control,
    cluster: Cluster,
    exemptions: Exemptions,
    today: date,
) -> Verdict:
    """Run one control; a check that gets no answer is unverifiable, never conforming."""
    try:
        finding = control.check(cluster)
    except UNANSWERED as error:
        kind = "" if isinstance(error, CitadelleError) else f"{type(error).__name__} : "
        return _verdict(area, control, cluster, State.UNKNOWN, Finding(False, f"{kind}{error}", ""))
    if finding.ok:
        return _verdict(area, control, cluster, State.CONFORMING, finding)
    failure = _verdict(area, control, cluster, State.FAILING, finding)
    exemption = exemptions.get(control.identifier)
    if isinstance(exemption, KnownLimit):
        return replace(failure, state=State.KNOWN_LIMIT, limit=exemption.explanation)
    if exemption is not None and exemption.covers(today):
        return replace(failure, state=State.JUSTIFIED, deviation=exemption)
    return failure


def _verdict(
    area: str, control: Control, cluster: Cluster, state: State, finding: Finding
) -> Verdict:
    return Verdict(
        area=area,
        identifier=control.identifier,
        title=control.title,
        references=control.references,
        state=state,
        seen=masked(cluster, finding.seen),
        command=masked(cluster, finding.command),
    )


def masked(cluster: Cluster, text: str) -> str:
    """Replace the settings' secrets in a text by their names, in case a control leaked one."""
    for name, secret in cluster.settings.secrets().items():
        for form in passwords.escaped_forms(secret.reveal()):
            text = text.replace(form, f"[{name}]")
    return text


def show(found: Report) -> None:
    """Print the failures and the stale deviations, then the count of each state."""
    grid = progress.table("À décider", "Contrôle", "État", "Constat")
    for verdict in found.verdicts:
        if verdict.state in FAILURES:
            grid.add_row(
                verdict.identifier, f"[red]{verdict.state}[/]", progress.plain(verdict.seen)
            )
    for problem in found.stale:
        name, _, reason = problem.partition(" : ")
        grid.add_row(name, "[red]écart périmé[/]", progress.plain(reason))
    if found.failed:
        progress.console.print(grid)
    counts = (f"{state} : {count}" for state, count in found.counts.items())
    progress.console.print(", ".join(counts))
