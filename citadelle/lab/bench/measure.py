"""Measure one slice with pgbench or psql, and provide its client, tables and bare HAProxy.

The containers end by themselves after ``LIFE_SECONDS``, so a killed command leaves none behind.
"""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined, Tmpfs, labels
from citadelle.deploy import compose, render
from citadelle.lab.bench import workloads
from citadelle.lab.bench.workloads import COPY, JOBS, SCALE, Path, Workload
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import UID, Role

# The time that a client needs beyond the measure: 2,000 TLS handshakes on two cores.
MARGIN_SECONDS = 120.0
# These rates bound a fixed number of transactions; no path was ever measured so slow.
SLOWEST_PER_SECOND = 50.0
SLOWEST_CONNECTIONS_PER_SECOND = 2.0
SLICE_SECONDS = 1
# The start of a timed slice is left out. It lasts until every client has had its first answer, and
# this much longer. New backends need more, since their caches are cold.
SETTLE_SECONDS, NEW_BACKEND_SECONDS = 0.4, 1.0
# A slice is run again, with a longer warm-up, when its logins leave less than this to measure.
SHORTEST_SECONDS = 0.5
ATTEMPTS = 3
MEGA = 1_000_000
DATA = "/tmp/pgbench.copy"  # noqa: S108  # a tmpfs of the client's container
# The copy out reads the whole table. The copy in fills a temporary table, neither logged nor
# replicated, so that only the path is measured. Each is one transaction, as PgBouncer requires.
COPY_OUT = f"\\copy pgbench_accounts to {DATA}\n"
COPY_IN = f"""BEGIN;
CREATE TEMPORARY TABLE pgbench_copy (LIKE pgbench_accounts) ON COMMIT DROP;
\\timing on
\\copy pgbench_copy from {DATA}
\\timing off
COMMIT;
"""
COPY_SCRIPT = f"\\timing on\n{COPY_OUT}\\timing off\n{COPY_IN}\\! wc -c < {DATA}\n"
COPIES = 2

# Longer than any run: rounds of minutes, a few dozen of them.
LIFE_SECONDS = 4 * 3600
START_SECONDS = 20.0
# Filling pgbench's tables writes 75 MB, to two nodes.
TABLES_SECONDS = 120
EXISTING = """SELECT to_regclass('pgbench_' || name) AS found
FROM unnest('{accounts,branches,history,tellers}'::text[]) AS name"""
# pgbench writes its progress to stderr, which must remain there to explain a failure.
PGBENCH = """pgbench "$@" 2>/tmp/errors || { cat /tmp/errors >&2; exit 1; }; cat /tmp/errors"""
CONFIGURATION = "/tmp/haproxy.cfg"  # noqa: S108  # a tmpfs of this container


@dataclass(frozen=True)
class Measurement:
    """A rate in the workload's unit, and what was done (transactions or MB)."""

    rate: float
    amount: float


def prepare(
    client: Client, workload: Workload, path: Path, per_second: int
) -> Callable[[], Measurement]:
    """Return the function that runs a slice; ``per_second`` is an address's connection limit."""
    if workload is COPY:
        return lambda: parse_copy(client.psql(path.target, COPY_SCRIPT, MARGIN_SECONDS))
    pgbench = partial(_pgbench, client, workload, path, per_second)
    if workload.connects:
        count = min(workloads.CONNECTION_SECONDS * per_second, workloads.MOST_CONNECTIONS)
        each = max(1, int(count) // path.clients)
        seconds = each * path.clients / SLOWEST_CONNECTIONS_PER_SECOND
    elif path.transactions:
        each = path.transactions
        seconds = each * path.clients / SLOWEST_PER_SECOND
    else:
        # A session entry opens its backends one by one, at each client's first query.
        first_answers = _duration(pgbench(0, "--transactions=1"))
        settling = SETTLE_SECONDS if path.reuses_backends else NEW_BACKEND_SECONDS
        return partial(_timed_slice, pgbench, math.ceil(first_answers + settling))
    return lambda: parse_pgbench(pgbench(seconds, f"--transactions={each}"))


def _pgbench(
    client: Client, workload: Workload, path: Path, per_second: int, seconds: float, *length: str
) -> str:
    """Run pgbench on a path; ``seconds`` is the longest that its work may take.

    The call lasts long enough for the next one's connections to stay under ``per_second``.
    """
    options = (*workload.options, f"--client={path.clients}", f"--jobs={JOBS}", "--no-vacuum")
    start = time.monotonic()
    output = client.pgbench(*options, *length, path.target, seconds=seconds + MARGIN_SECONDS)
    connections = parse_pgbench(output).amount if workload.connects else path.clients
    # A rate limit offers no condition to wait on: it resets the connections that exceed it.
    time.sleep(max(0, start + connections / per_second - time.monotonic()))
    return output


def _timed_slice(pgbench: Callable[..., str], least_warm_up: int) -> Measurement:
    """Run a slice. Its amount covers every attempt, as does the CPU time that it divides."""
    amount = 0.0
    for warm_up in range(least_warm_up, least_warm_up + ATTEMPTS):
        seconds = warm_up + SLICE_SECONDS
        output = pgbench(seconds, f"--time={seconds}", "--progress=1")
        amount += parse_pgbench(output).amount
        if found := after_warm_up(output, warm_up):
            return replace(found, amount=amount)
    raise CitadelleError(
        "Les connexions de pgbench prennent un temps trop irrégulier pour rien mesurer : relancez "
        "sur une machine moins occupée, ou baissez --clients."
    )


def after_warm_up(text: str, warm_up: int) -> Measurement | None:
    """Return the rate after the warm-up, or None if the logins left too little to measure.

    The amount is the whole run's. pgbench's progress lines count from its start, whereas its
    summary leaves the logins out.
    """
    whole = parse_pgbench(text)
    start = done = 0.0
    for moment, tps in re.findall(r"^progress: ([\d.]+) s, ([\d.]+) tps", text, re.MULTILINE):
        if start < warm_up:
            start, done = float(moment), done + float(tps) * (float(moment) - start)
    seconds = _duration(text) - start
    is_warm = start >= max(warm_up, _login_seconds(text) + SETTLE_SECONDS)
    if not is_warm or seconds < SHORTEST_SECONDS or done >= whole.amount:
        return None
    return Measurement((whole.amount - done) / seconds, whole.amount)


def _login_seconds(text: str) -> float:
    logins = re.search(r"^initial connection time = ([\d.]+) ms", text, re.MULTILINE)
    return float(logins[1]) / 1000 if logins else 0.0


def _duration(text: str) -> float:
    """Return how long a run of pgbench took, with its logins."""
    whole = parse_pgbench(text)
    return _login_seconds(text) + whole.amount / whole.rate


def parse_pgbench(text: str) -> Measurement:
    """Return the figures of pgbench's summary.

    Raises:
        CitadelleError: when it has none, or some clients were lost on the way.
    """
    rate = re.search(r"^tps = ([\d.]+)", text, re.MULTILINE)
    done = re.search(r"^number of transactions actually processed: (\d+)", text, re.MULTILINE)
    if rate is None or done is None or not int(done[1]):
        raise CitadelleError(f"pgbench n'a rien mesuré :\n{text[-500:]}")
    return Measurement(float(rate[1]), int(done[1]))


def parse_copy(text: str) -> Measurement:
    """Return the figures of psql's answers to ``COPY_SCRIPT``: both directions together."""
    times = [float(t) for t in re.findall(r"^Time: ([\d.]+) ms", text, re.MULTILINE)]
    size = re.search(r"^(\d+)$", text, re.MULTILINE)
    if len(times) != COPIES or size is None:
        raise CitadelleError(f"psql n'a pas fait {COPIES} copies :\n{text[-500:]}")
    volume = COPIES * int(size[1]) / MEGA
    return Measurement(volume / (sum(times) / 1000), volume)


class Client:
    """The container that runs pgbench and psql; one serves the whole run, so it has one cgroup."""

    def __init__(self, name: str) -> None:
        self.name = name

    def pgbench(self, *argv: str, seconds: float) -> str:
        """Run pgbench and return its output, followed by its progress lines."""
        return engine.execute(self.name, "sh", "-c", PGBENCH, "sh", *argv, seconds=seconds)

    def psql(self, target: str, script: str, seconds: float) -> str:
        """Run a script with psql and return its output; the first error ends it."""
        argv = ("psql", "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", target)
        return engine.execute(self.name, *argv, stdin=script.encode(), seconds=seconds)


@contextmanager
def client_container(cluster: Cluster) -> Iterator[Client]:
    """Start the client, and remove it whatever happens."""
    compose.ensure(cluster)
    name = cluster.topology.container("bench")
    engine.containers.remove(name)
    compose.project(cluster).spawn(
        cluster.topology.service("tools"), name, "sleep", str(LIFE_SECONDS)
    )
    try:
        yield Client(name)
    finally:
        engine.containers.remove(name)


@contextmanager
def bare_haproxy(cluster: Cluster, leader: str, reference: str) -> Iterator[str]:
    """Start one HAProxy in plain TCP mode in front of the primary, and yield its address.

    It has the same image and networks as a load balancer, and publishes no port. On PgBouncer's
    port, it leads to the address ``reference`` instead.
    """
    name = cluster.topology.container("bench-haproxy")
    engine.containers.remove(name)
    try:
        _confined(cluster, name).spawn("sleep", str(LIFE_SECONDS))
        engine.networks.connect(f"{cluster.name}_pg", name)
        text = configuration(cluster.topology, leader, reference)
        engine.execute(name, "sh", "-c", f"cat > {CONFIGURATION}", stdin=text.encode())
        engine.spawn(name, "haproxy", "-db", "-f", CONFIGURATION)
        address = engine.containers.get(name).addresses[f"{cluster.name}_front"]
        listener = f"TCP:{address}:{cluster.settings.haproxy_rw_port},retry=100,interval=0.1"
        engine.execute(name, "socat", "-u", "/dev/null", listener, seconds=START_SECONDS)
        yield address
    finally:
        engine.containers.remove(name)


def configuration(topology: Topology, leader: str, reference: str) -> str:
    """Return the bare HAProxy's configuration: no TLS, no secret."""
    return render.template(
        "bench/haproxy.cfg.j2",
        s=topology.settings,
        node=leader,
        address=topology.address(leader, "pg"),
        reference=reference,
    )


def fill(client: Client, target: str) -> None:
    """Create and fill pgbench's tables."""
    client.pgbench("--initialize", f"--scale={SCALE}", target, seconds=TABLES_SECONDS)


@contextmanager
def tables(client: Client, target: str) -> Iterator[None]:
    """Create pgbench's tables, and drop them whatever happens."""
    if "pgbench_" in client.psql(target, EXISTING, TABLES_SECONDS):
        raise CitadelleError(
            "La base a déjà des tables pgbench_…, que la mesure effacerait : renommez-les, ou "
            "supprimez-les si elles restent d'une mesure interrompue (« invoke psql »)."
        )
    drop = ("--initialize", "--init-steps=d", target)
    fill(client, target)
    try:
        yield
    finally:
        client.pgbench(*drop, seconds=TABLES_SECONDS)


def _confined(cluster: Cluster, name: str) -> Confined:
    """Return a container without any capability, on the applications' network."""
    image = cluster.topology.there(compose.image(cluster, "haproxy"), "tools")
    return Confined(
        image,
        f"{cluster.name}_front",
        "haproxy",
        name=name,
        processes=64,
        labels=labels(cluster),
        mounts=[Tmpfs(owner=UID[Role.HAPROXY])],
    )
