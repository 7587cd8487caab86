"""Tests of the benchmark: parsing the tools' output, medians, and CPU time."""

from __future__ import annotations

import random
import re
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from unittest.mock import Mock

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.lab.bench import benchmark, cpu, measure, result, workloads
from citadelle.lab.bench.result import Measure
from citadelle.lab.report import bench_report, writer
from citadelle.model import env
from citadelle.model.topology.inventory import HERE
from tests.unit import factory

TOPOLOGY = factory.topology()

PGBENCH = """pgbench (17.6 (Debian 17.6-0+deb13u1))
transaction type: <builtin: select only>
scaling factor: 5
query mode: simple
number of clients: 16
number of threads: 2
maximum number of tries: 1
duration: 5 s
number of transactions actually processed: 41234
number of failed transactions: 0 (0.000%)
latency average = 1.940 ms
initial connection time = 105.225 ms
tps = 8246.801234 (without initial connection time)
"""


def timings(*milliseconds: float) -> str:
    """Return what psql says of copies that took this long, of a file of 50 MB."""
    lines = [f"Time: {time:.3f} ms" for time in milliseconds]
    return "\n".join((*lines, "50000000", ""))


def measured(path: str, number: int, rate: float, used: float = 10.0) -> Measure:
    """Return a measure of short queries."""
    return Measure("lectures courtes", path, number, rate, 1000 / rate, {"primaire": used})


def test_pgbench_summary_is_read() -> None:
    """The number of transactions is needed to compute the CPU time of each."""
    outcome = measure.parse_pgbench(PGBENCH)

    assert (outcome.rate, outcome.amount) == (8246.801234, 41234)


@pytest.mark.parametrize(
    "text",
    ["", PGBENCH.replace("tps", "tpm"), PGBENCH.replace("processed: 41234", "processed: 0")],
)
def test_pgbench_that_measured_nothing_is_an_error(text: str) -> None:
    """An error is better than a wrong figure."""
    with pytest.raises(CitadelleError, match="pgbench n'a rien mesuré"):
        measure.parse_pgbench(text)


def test_warm_up_is_left_out():
    """2,000 transactions ran in the first two seconds, and 39,234 in the next 3.105."""
    rates = enumerate((500.0, 1500.0, 9.0), 1)
    text = PGBENCH + "".join(f"progress: {at}.0 s, {tps} tps, lat 1 ms\n" for at, tps in rates)

    assert measure.after_warm_up(text, 2).rate == pytest.approx(39_234 / 3.105, rel=1e-3)
    assert measure.after_warm_up(text.replace("105.225 ms", "1893.501 ms"), 2) is None


def test_workloads_are_chosen_by_name():
    """Case and accents are ignored, and the workloads keep their usual order."""
    assert workloads.chosen("Copie, preparees") == (workloads.PREPARED, workloads.COPY)
    assert len(workloads.chosen("")) == 5
    with pytest.raises(CitadelleError, match="« lecture » est inconnu"):
        workloads.chosen("lecture")


def test_copies_are_added_up() -> None:
    """Two copies of 50 MB in 0.4 s give 250 MB/s, both directions together."""
    outcome = measure.parse_copy(timings(150.0, 250.0))

    assert (outcome.rate, outcome.amount) == (250.0, 100.0)


@pytest.mark.parametrize("text", ["", timings(200.0), timings(1.0, 1.0)[:-10]])
def test_missing_copy_is_an_error(text: str) -> None:
    """A copy that failed must not make the path look fast."""
    with pytest.raises(CitadelleError, match="psql n'a pas fait 2 copies"):
        measure.parse_copy(text)


def test_ratio_is_taken_round_by_round() -> None:
    """A machine twice as slow in the second round changes no ratio."""
    rates = {"direct": (1000.0, 500.0, 1000.0), "5000": (600.0, 300.0, 600.0)}
    measures = [
        measured(path, number, rate)
        for number in range(3)
        for path, rate in ((path, rates[path][number]) for path in rates)
    ]

    reference, tunnel = result.rows(measures, {"lectures courtes": "transactions/s"})

    assert (reference.ratio, tunnel.ratio) == (1.0, 0.6)
    assert (tunnel.lowest, tunnel.highest) == (0.6, 0.6)
    assert (reference.rate, tunnel.rate) == (1000.0, 600.0)


def test_pooler_is_compared_with_5000() -> None:
    """The reference is port 5000 rather than the direct path; without it there is no row."""
    rates = {"direct": 1000.0, "5000": 500.0, "PgBouncer": 350.0}
    measures = [measured(path, 1, rate) for path, rate in rates.items()]
    units = {"lectures courtes": "transactions/s"}

    assert [(row.path, row.ratio) for row in result.pooler(measures, units)] == [("PgBouncer", 0.7)]
    assert result.pooler(measures[:1], units) == []


def test_one_bad_round_does_not_decide() -> None:
    """Rates, ratios and CPU times are medians, and only the range shows the bad round."""
    measures = [measured("direct", n, 1000.0) for n in range(3)]
    measures += [
        measured("5000", n, rate, used)
        for n, (rate, used) in enumerate(((600.0, 40.0), (100.0, 90.0), (700.0, 30.0)))
    ]

    tunnel = result.rows(measures, {"lectures courtes": "transactions/s"})[1]

    assert (tunnel.rate, tunnel.ratio, tunnel.cpu["primaire"]) == (600.0, 0.6, 40.0)
    assert (tunnel.lowest, tunnel.highest) == (0.1, 0.7)


def test_interval_needs_six_ratios_and_then_spans_them():
    """Six ratios all fall on one side of the true one once in 32 times, and five once in 16."""
    ratios = [0.5, 0.9, 0.6, 0.7, 0.8, 0.4]

    assert result.estimate(ratios[:5]) == (0.7, None)
    assert result.estimate(ratios)[1] == pytest.approx((0.4, 0.9))


def sliced_run(chance, true_ratio):
    """Measure two paths on a machine whose speed drifts, and which sometimes stalls."""
    speed, measures = 1000.0, []
    for number in range(3):
        rates = {"direct": [], "5000": []}
        for path in benchmark.alternated([*rates], 5):
            speed *= chance.lognormvariate(0, 0.05)
            stall = 0.2 if chance.random() < 0.05 else 1
            rates[path].append(speed * stall * (true_ratio if path == "5000" else 1))
        measures += [
            Measure("lectures", path, number, sum(some) / 5, None, {}, tuple(some))
            for path, some in rates.items()
        ]
    return result.rows(measures, {"lectures": "transactions/s"})[1]


def test_interval_holds_the_true_ratio_despite_drift_and_stalls():
    chance = random.Random(1)  # noqa: S311  # a seeded test
    intervals = [sliced_run(chance, 0.6).interval for _ in range(400)]

    assert sum(low <= 0.6 <= high for low, high in intervals) >= 0.95 * len(intervals)
    assert median(high - low for low, high in intervals) < 0.2 * 0.6


V2 = "0::/system.slice/docker-abc.scope\n"
V1 = "9:name=systemd:/docker/abc\n2:cpuacct:/docker/abc\n1:cpu:/docker/abc\n0::/docker/abc\n"
JOINED = "4:cpu,cpuacct:/docker/abc\n"


def write_file(root: Path, place: str, text: str) -> Path:
    """Write a file of the fake /proc or cgroup tree."""
    path = root / place
    path.parent.mkdir(parents=True)
    path.write_text(text)
    return path


@pytest.mark.parametrize(
    ("groups", "place", "text"),
    [
        (V2, "system.slice/docker-abc.scope/cpu.stat", "usage_usec 1500\nuser_usec 1000\n"),
        (V1, "cpuacct/docker/abc/cpuacct.usage", "1500000\n"),
        (JOINED, "cpu,cpuacct/docker/abc/cpuacct.usage", "1500000\n"),
    ],
)
def test_account_is_found_in_either_version(
    tmp_path: Path, groups: str, place: str, text: str
) -> None:
    """Version 2 of cgroups counts microseconds, version 1 nanoseconds."""
    write_file(tmp_path, f"sys/fs/cgroup/{place}", text)
    write_file(tmp_path, "proc/7/cgroup", groups)

    assert cpu.read(HERE, [7], str(tmp_path)) == [1500.0]


@pytest.mark.parametrize("groups", [V2, V1, "", "0::/\n"])
def test_missing_account_is_refused(tmp_path: Path, groups: str) -> None:
    """This happens when the engine runs on another machine."""
    write_file(tmp_path, "proc/7/cgroup", groups)
    with pytest.raises(CitadelleError, match="ne se lit pas"):
        cpu.read(HERE, [7], str(tmp_path))


def test_every_component_is_counted_once() -> None:
    parts = cpu.components(factory.topology(), "pg2")
    names = [name for group in parts.values() for name in group]

    assert len(names) == len(set(names))
    assert (parts["primaire"], parts["passerelle"]) == (("pg2",), ("pg2-gw",))
    assert "pg2" not in parts["réplicas"]


def test_runs_are_spaced_to_stay_under_a_low_connection_limit(monkeypatch):
    """The first slice is run again, since its logins are slow, and both attempts count."""
    pauses = []
    monkeypatch.setattr(measure.time, "sleep", pauses.append)
    progress = "".join(f"progress: {at}.0 s, 1000.0 tps, lat 1 ms\n" for at in (1, 2, 3))
    probe = PGBENCH.replace("processed: 41234", "processed: 16")
    client = Mock()
    slow_logins = PGBENCH.replace("105.225", "1900")
    client.pgbench.side_effect = [probe, slow_logins + progress, PGBENCH + progress]

    done = measure.prepare(client, workloads.SHORT, workloads.Path("direct", "", 16), 4)()

    assert done.amount == 2 * 41234
    assert [0 < pause <= 16 / 4 for pause in pauses] == [True, True, True]


def test_fixed_work_has_the_time_that_it_needs(monkeypatch) -> None:
    """The 40,000 writes of the many-clients run take minutes, whatever the other durations."""
    limits: list[float] = []
    monkeypatch.setattr(measure.time, "sleep", lambda _: None)

    class Client:
        def pgbench(self, *_argv: str, seconds: float) -> str:
            limits.append(seconds)
            return PGBENCH

    for path in workloads.many(TOPOLOGY, "pg1", (20, 1)).paths:
        measure.prepare(Client(), workloads.WRITES, path, 300)()

    # 234 per second were measured (docs/mesures.md).
    assert min(limits) > 40_000 / 234

    # The limit allows for every connection on a busy machine that opens five a second.
    direct = workloads.usual(TOPOLOGY, "pg1", "10.0.0.9", "host=reference", (4, 1, 1)).paths[0]
    measure.prepare(Client(), workloads.CONNECTIONS, direct, 300)()
    assert limits[-1] > workloads.MOST_CONNECTIONS / 5


def test_benchmark_clients_fit_the_default_limits() -> None:
    """The limits of .env.example admit 2,000 clients at two poolers and 50 at a load balancer."""
    limits = {n: v for n, v in env.defaults().items() if re.search("CLIENTS|CONNECTIONS|POOL_", n)}
    shipped = factory.topology(**limits)
    s = shipped.settings
    few, tunnel, crowd = workloads.many(shipped, "pg1", (5, 3)).paths

    assert {p.clients * p.transactions for p in (few, tunnel, crowd)} == {5 * workloads.MANY}
    assert crowd.clients / 2 * 1.1 < s.pgbouncer_clients_per_address
    assert crowd.clients / 2 < s.pgbouncer_max_clients
    assert tunnel.clients == workloads.FEW < shipped.direct_per_address
    assert few.clients == workloads.FEW < s.pg_max_connections
    assert "host=pgbouncer1,pgbouncer2 " in crowd.target
    assert crowd.target.endswith(" load_balance_hosts=random")


def test_page_says_what_was_measured(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    asked = workloads.usual(TOPOLOGY, "pg1", "10.0.0.9", "host=reference", (16, 5, 3))
    measures = [
        measured(path.name, 1, rate)
        for path, rate in zip(asked.paths, (1000.0, 800.0, 625.0, 600.0, 400.0, 500.0), strict=True)
    ]
    monkeypatch.setattr(bench_report, "REPORTS", tmp_path)
    monkeypatch.setattr(writer, "now", lambda: datetime(2026, 11, 28, tzinfo=UTC))
    bench_report.write(asked, measures, TOPOLOGY, "bench")
    html = (tmp_path / "bench.html").read_text(encoding="utf-8")

    assert "28/11/2026" in html
    assert "Aucun intervalle de confiance" in html
    assert "<strong>0,67</strong>" in html.partition("PgBouncer rapporté à 5000")[2]
    peers = html.partition("PgBouncer rapporté à autobase, Pigsty")[2]
    assert re.findall("<strong>(0,..)</strong>", peers)[:2] == ["0,64", "0,80"]
    for text in ("HAProxy simple", "<strong>0,60</strong>", "transactions/s", "primaire"):
        assert text in html
