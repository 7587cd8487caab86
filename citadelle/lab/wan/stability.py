"""Check that the cluster stays stable over a slow link, under a light load.

The run counts etcd elections and samples the leader, its timeline and the replication lag. With
REMOTE_REPLICATION=secours, the remote standby is synchronous during its second half.
"""

from __future__ import annotations

import json
import statistics
import time
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from citadelle.base import progress, release
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal, size
from citadelle.base.progress import console
from citadelle.base.signals import terminated_as_interrupted, uninterrupted
from citadelle.clients import engine, postgres
from citadelle.clients.etcd import as_root
from citadelle.clients.patroni import Patroni
from citadelle.lab.load.load import Load
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import Result
from citadelle.lab.load.run import running
from citadelle.lab.report import stress_report
from citadelle.lab.wan import emulation
from citadelle.lab.wan.link import Link
from citadelle.model.cluster import Cluster
from citadelle.shared.markers import REMOTE_TRIAL

# The interval between samples; Patroni itself checks every `loop_wait`.
PERIOD_SECONDS = 5.0
# The load is light because the run tests the timeouts, not the throughput.
THREADS, WRITES_PER_SECOND = 2, 20.0
# The exchange of standbys takes up to this long, so a shorter run does not try it.
EXCHANGE_SECONDS = 20.0
# It waits until a remote standby lags by less than this.
LEVEL_BYTES = 2**17
# `replay_lag` is NULL once a standby has replayed everything and nothing new came (manual, 27.2.4).
LAG = """
SELECT application_name, pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn)::bigint,
    coalesce(extract(epoch FROM replay_lag), 0)
FROM pg_stat_replication WHERE state = 'streaming';"""


@dataclass(frozen=True)
class Sample:
    """The cluster ``at`` seconds after the start; ``lags`` has bytes and seconds by replica."""

    at: float
    leader: str | None
    timeline: int | None
    lags: Mapping[str, tuple[int, float]]
    synchronous: tuple[str, ...] = ()
    # Whether the standbys of the preferred site have been asked to give up their place.
    is_exchanged: bool = False


@dataclass(frozen=True)
class StabilityResult:
    """The result of a run: the etcd elections, the samples and the result of the load.

    ``elections`` has the count seen by each etcd member, or None if it did not answer. ``line``
    describes in French the nodes where the slow link was not working at the end. ``remote_from`` is
    the time from which a remote standby has to be synchronous, if it has to.
    """

    title: str
    remotes: tuple[str, ...]
    elections: Mapping[str, int | None]
    samples: tuple[Sample, ...]
    load: Result
    line: tuple[str, ...] = ()
    remote_from: float | None = None

    def problems(self) -> list[str]:
        """Describe in French each sign of instability; the list is empty for a stable run."""
        found = [
            f"etcd, vu de {n} : {count} élections" for n, count in self.elections.items() if count
        ]
        found += [f"etcd : {n} muet" for n, count in self.elections.items() if count is None]
        for what, values in (("primaires", self.leaders), ("timelines", self.timelines)):
            found += [f"{what} : {', '.join(map(str, values))}"] if len(values) != 1 else []
        for node in self.remotes:
            absent = len(self.samples) - len(self.lags(node))
            total = len(self.samples)
            found += [f"{node} ne répliquait pas à {absent} relevés sur {total}"] if absent else []
        if self.remote_from is not None:
            due = [sample for sample in self.samples if sample.at >= self.remote_from]
            if missed := sum(sample not in self.remote_samples for sample in due):
                found.append(f"aucun réplica distant synchrone à {missed} relevés sur {len(due)}")
        return [*found, *self.line, *self.load.problems()]

    @property
    def remote_samples(self) -> list[Sample]:
        """The samples at which a remote standby was synchronous."""
        return [one for one in self.samples if set(one.synchronous) & set(self.remotes)]

    @property
    def leaders(self) -> list[str]:
        """The primaries seen, sorted; « aucun » for a sample without one."""
        return sorted({sample.leader or "aucun" for sample in self.samples})

    @property
    def timelines(self) -> list[int]:
        """The timelines seen, sorted."""
        return sorted({sample.timeline for sample in self.samples if sample.timeline})

    def lags(self, node: str) -> list[tuple[int, float]]:
        """Return every sampled lag of a replica, in bytes and seconds."""
        return [sample.lags[node] for sample in self.samples if node in sample.lags]


def run(cluster: Cluster, link: Link, seconds: float) -> StabilityResult:
    """Slow the link down, sample the cluster under load for ``seconds``, then restore the link.

    Raises:
        CitadelleError: the link is already impaired, or the cluster accepts no writes.
    """
    if emulation.observe(cluster).impairment:
        raise CitadelleError("Un lien est déjà ralenti ou coupé : « invoke wan --off » d'abord.")
    before = raft_terms(cluster)
    plan = LoadPlan(threads=THREADS, rate=WRITES_PER_SECOND, duration_seconds=seconds)
    remotes = tuple(node for node in cluster.pg if cluster.topology.is_remote(node))
    exchange_at = remote_from = None
    substitutes = any(map(cluster.topology.sync_priority, remotes))
    if cluster.settings.remote_replication == "synchrone" and substitutes:
        remote_from = 0.0
    elif substitutes and seconds > 2 * (EXCHANGE_SECONDS + PERIOD_SECONDS):
        exchange_at, remote_from = seconds / 2, seconds / 2 + EXCHANGE_SECONDS
    with terminated_as_interrupted():
        try:
            impairment = emulation.slow(cluster, link)
            console.print(impairment.title(cluster.topology))
            with running(cluster, plan) as load:
                samples = tuple(_sample(cluster, load, exchange_at))
            line = tuple(emulation.observe(cluster).problems())
        finally:
            with uninterrupted():
                emulation.off(cluster)
                if exchange_at:
                    _on_near_nodes(cluster, "rm", "-f", REMOTE_TRIAL)
    after = raft_terms(cluster)
    changes = {node: difference(before[node], after[node]) for node in cluster.etcd}
    if exchanged := next((sample for sample in samples if sample.is_exchanged), None):
        remote_from = exchanged.at + EXCHANGE_SECONDS
    title = impairment.title(cluster.topology)
    return StabilityResult(title, remotes, changes, samples, load.result, line, remote_from)


def _on_near_nodes(cluster: Cluster, *argv: str) -> None:
    for node in cluster.pg:
        if not cluster.topology.is_remote(node):
            engine.execute(cluster.topology.container(node), *argv)


def _sample(cluster: Cluster, load: Load, exchange_at: float | None) -> Iterable[Sample]:
    patroni = Patroni(cluster)
    start = time.monotonic()
    is_exchanged = False
    while not load.wait(PERIOD_SECONDS):
        console.print(stress_report.progress_line(load.snapshot()))
        leader = patroni.leader()
        members = patroni.members()
        timeline = next((member.timeline for member in members if member.name == leader), None)
        synchronous = tuple(member.name for member in members if member.is_sync_standby)
        lags = parse_lags(postgres.run_sql(cluster.topology, leader, LAG)) if leader else {}
        at = time.monotonic() - start
        remote_lags = [lag for node, (lag, _) in lags.items() if cluster.topology.is_remote(node)]
        if exchange_at and at >= exchange_at and any(lag < LEVEL_BYTES for lag in remote_lags):
            is_exchanged = True
        if is_exchanged:
            _on_near_nodes(cluster, "touch", REMOTE_TRIAL)
        yield Sample(at, leader, timeline, lags, synchronous, is_exchanged)


def parse_lags(rows: str) -> dict[str, tuple[int, float]]:
    """Parse the ``name|bytes|seconds`` rows of the lag query."""
    found = (row.split("|") for row in rows.splitlines() if row)
    return {name: (int(behind), float(seconds)) for name, behind, seconds in found}


def raft_terms(cluster: Cluster) -> dict[str, int | None]:
    """Return the Raft term of each etcd member, or None for one that does not answer.

    Every election raises the term. etcd's count of leader changes is not used, because it also
    rises when a member reconnects to the same leader.
    """
    found: dict[str, int | None] = dict.fromkeys(cluster.etcd)
    for node in found:
        with ignoring(CitadelleError):
            found[node] = int(as_root(cluster).call("/maintenance/status", {}, (node,))["raftTerm"])
    return found


def difference(before: int | None, after: int | None) -> int | None:
    """Return the increase of a counter, or None if either reading is missing."""
    return None if before is None or after is None else after - before


def show(found: StabilityResult) -> None:
    """Print the measurements, then the problems."""
    grid = progress.table("Lien lent", "Mesure", "Valeur")
    grid.add_row("lien", found.title)
    grid.add_row("durée", f"{found.load.duration_seconds:.0f} s, {len(found.samples)} relevés")
    changes = ", ".join(f"{n} {'?' if c is None else c}" for n, c in found.elections.items())
    grid.add_row("élections d'etcd", changes)
    grid.add_row("primaires vus", ", ".join(found.leaders))
    grid.add_row("timelines vues", ", ".join(map(str, found.timelines)))
    for node in found.remotes:
        grid.add_row(f"retard de {node}", _lag(found.lags(node)))
    grid.add_row("réplica distant synchrone", f"{len(found.remote_samples)} relevés")
    verdict, load = found.load.verdict, found.load
    grid.add_row("écritures acquittées", f"{load.writes}, {verdict.lost} perdues")
    grid.add_row("erreurs", f"{load.error_count}")
    grid.add_row("p50, p99 (ms)", f"{load.p50_ms}, {load.p99_ms}")
    if load.longest_gap_seconds is not None:
        grid.add_row("plus longue coupure", f"{decimal(load.longest_gap_seconds)} s")
    console.print(grid)
    for problem in found.problems():
        console.print(f"[red]✘[/] {problem}")


def _lag(lags: list[tuple[int, float]]) -> str:
    if not lags:
        return "inconnu"
    sizes, times = zip(*lags, strict=True)
    return (
        f"médiane {size(statistics.median(sizes))}, {decimal(statistics.median(times), 2)} s ; "
        f"maximum {size(max(sizes))}, {decimal(max(times), 2)} s"
    )


def write(found: StabilityResult, reports: Path) -> Path:
    """Write the full result to reports/wan.json and return its path."""
    reports.mkdir(exist_ok=True)
    shown = {
        "title": found.title,
        "problems": found.problems(),
        "elections": dict(found.elections),
        "samples": [asdict(sample) for sample in found.samples],
        "load": found.load.as_json(),
        **release.as_json(),
    }
    path = reports / "wan.json"
    path.write_text(json.dumps(shown, ensure_ascii=False, indent=2), encoding="utf-8")
    return path
