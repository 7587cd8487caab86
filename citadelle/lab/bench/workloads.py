"""The paths to the primary and the workloads that a benchmark measures."""

from __future__ import annotations

from dataclasses import dataclass
from unicodedata import normalize

from citadelle.base.errors import CitadelleError
from citadelle.model.network import pools
from citadelle.model.topology import Topology

# The row count (scale × 100,000) fits in shared buffers.
SCALE = 5
# A slice of new connections makes this many seconds' worth of CONNECTIONS_PER_SECOND, and at least
# one for each client. Neither HAProxy's bound nor that of nftables then decides the result.
CONNECTION_SECONDS = 0.5
# More would only lengthen the run.
MOST_CONNECTIONS = 100
# The pooler's benchmark compares many clients with the few connections that an application server
# keeps.
MANY, FEW = 2000, 100
# pgbench's own threads: one per core of the smallest machine that the project is measured on.
JOBS = 2
# These names are values of bench.json.
POOLED, BALANCED = "PgBouncer", "5000"
SESSION = "PgBouncer (session)"
PEERS = "autobase, Pigsty"


@dataclass(frozen=True)
class Path:
    """One path to the primary: its name, libpq's options, and its number of clients.

    When ``transactions`` is set, each client runs that many, whatever the duration.
    """

    name: str
    target: str
    clients: int
    transactions: int = 0
    reuses_backends: bool = False


@dataclass(frozen=True)
class Workload:
    """A workload; ``options`` are pgbench's, and empty for the bulk copy, which uses psql."""

    name: str
    unit: str
    options: tuple[str, ...] = ()
    connects: bool = False


SHORT = Workload("lectures courtes", "transactions/s", ("--select-only",))
PREPARED = Workload("lectures préparées", "transactions/s", (*SHORT.options, "--protocol=prepared"))
WRITES = Workload("écritures", "transactions/s", ("--skip-some-updates",))
CONNECTIONS = Workload("connexions", "connexions/s", ("--select-only", "--connect"), connects=True)
COPY = Workload("copie (COPY)", "Mo/s")
# These are the words of --workloads.
NAMED = {
    "lectures": SHORT,
    "préparées": PREPARED,
    "écritures": WRITES,
    "copie": COPY,
    "connexions": CONNECTIONS,
}


@dataclass(frozen=True)
class BenchPlan:
    """One run: every workload on every path, ``rounds`` times; the first path is the reference."""

    title: str
    workloads: tuple[Workload, ...]
    paths: tuple[Path, ...]
    seconds: int
    rounds: int

    @property
    def slices(self) -> int:
        """The number of slices in a round: one for each second, unless the work is fixed."""
        return 1 if self.paths[0].transactions else self.seconds


def chosen(words: str) -> tuple[Workload, ...]:
    """Return the workloads of a comma-separated list, whatever its case and accents, or all."""
    known = {word.replace("é", "e"): workload for word, workload in NAMED.items()}
    asked = normalize("NFC", words).lower().replace("é", "e").replace(",", " ").split()
    if unknown := [word for word in asked if word not in known]:
        raise CitadelleError(
            f"--workloads : « {unknown[0]} » est inconnu. Choisissez parmi {', '.join(NAMED)}."
        )
    return tuple(workload for word, workload in known.items() if word in asked or not asked)


def usual(
    topology: Topology, leader: str, plain: str, peers: str, load: tuple[int, int, int]
) -> BenchPlan:
    """Return the default plan, with every workload.

    ``plain`` is the bare HAProxy's address, ``peers`` libpq's options for the reference layout, and
    ``load`` the command's numbers.
    """
    clients, seconds, rounds = load
    s = topology.settings
    pooled = _target(topology, topology.pgbouncer[:1], s.pgbouncer_port)
    paths: tuple[Path, ...] = (
        Path("direct (TLS)", _target(topology, (leader,), s.pg_port), clients),
        # PostgreSQL's own certificate answers: the name is the primary's.
        Path(
            "HAProxy simple",
            f"{_target(topology, (leader,), s.haproxy_rw_port)} hostaddr={plain}",
            clients,
        ),
        Path(PEERS, f"{peers} hostaddr={plain}", clients, reuses_backends=True),
        Path(BALANCED, _target(topology, topology.haproxy[:1], s.haproxy_rw_port), clients),
        Path(POOLED, pooled, clients, reuses_backends=True),
    )
    # With more clients than session connections, pgbench would wait for ever.
    if clients <= pools.session_capacity(topology).ceiling:
        target = _target(topology, topology.pgbouncer[:1], s.pgbouncer_port, "_session")
        paths += (Path(SESSION, target, clients),)
    return BenchPlan("Débit par chemin", (*NAMED.values(),), paths, seconds, rounds)


def many(topology: Topology, leader: str, load: tuple[int, int]) -> BenchPlan:
    """Return the plan that compares many clients of both poolers with a few direct ones.

    Port 5000 gets only as many clients as one HAProxy accepts from one address, since clients that
    pick one of two hosts at random would not split evenly. Every path runs the same number of
    transactions, because pgbench's clock runs while clients connect, and 2,000 take half a minute.
    """
    seconds, rounds = load
    s = topology.settings
    held = min(FEW, topology.direct_per_address)
    ways = (
        ("direct (TLS)", (leader,), s.pg_port, FEW),
        ("5000", topology.haproxy[:1], s.haproxy_rw_port, held),
        ("PgBouncer", topology.pgbouncer, s.pgbouncer_port, MANY),
    )
    paths = tuple(
        Path(f"{name}, {n}", _target(topology, hosts, port), n, seconds * MANY // n)
        for name, hosts, port, n in ways
    )
    title = f"{MANY} clients de PgBouncer contre {FEW} connexions"
    return BenchPlan(title, (SHORT, WRITES), paths, seconds, rounds)


def _target(topology: Topology, hosts: tuple[str, ...], port: int, suffix: str = "") -> str:
    """Return libpq's options; clients spread over several hosts, and try the next one."""
    s = topology.settings
    spread = " load_balance_hosts=random" if len(hosts) > 1 else ""
    account = f"user={s.app_user} dbname={s.app_database}{suffix}"
    return f"host={','.join(hosts)} port={port} {account}{spread}"
