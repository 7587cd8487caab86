"""Size memory, WAL, workers and pools for the PostgreSQL machines, as `invoke tune` proposes.

Any node may become the primary and all have the same settings, so the smallest share decides.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from citadelle.model.catalog import is_on
from citadelle.model.parsing import pg_settings
from citadelle.model.settings import Settings, rules, tuning
from citadelle.model.topology import disk_layout
from citadelle.model.topology.inventory import Machine, kind_of
from citadelle.model.topology.layout import Topology

MIB_PER_GIB = 1024
PRIMARY_AND_STANDBY = 2
# A former primary takes this long to rejoin, and more for each GiB of WAL since its checkpoint.
# tests/resilience/bench_redundancy.py measures these figures.
REJOIN_SECONDS, SECONDS_PER_GIB, RECYCLED_SECONDS_PER_GIB = 20, 15, 30
# This many MiB are left to each other node, and to each PostgreSQL's gateway, log and agent.
BESIDE_MB = {"etcd": 256, "pg": 256, "haproxy": 128, "pgbouncer": 128, "backup": 512, "watch": 512}
# These repeat the bounds of the variables in `Settings`.
LEAST_MB, MOST_MB, MOST_POOL, MOST_CONNECTIONS = MIB_PER_GIB, 4096 * MIB_PER_GIB, 1000, 5000
# These values apply when PG_SETTINGS omits them: PostgreSQL's defaults, or the cluster's.
DEFAULTS = {
    "effective_cache_size": "4GB",
    "work_mem": "4MB",
    "maintenance_work_mem": "64MB",
    "max_wal_size": "1GB",
    "wal_recycle": "on",
    "max_slot_wal_keep_size": "2GB",
    "max_worker_processes": "8",
    "max_parallel_workers": "8",
    "max_parallel_workers_per_gather": "2",
    "max_parallel_maintenance_workers": "2",
    "autovacuum_max_workers": "3",
}
WHY = {
    "PG_MEMORY_MB": "sa part de la machine, hors système et autres nœuds",
    "PG_SHARED_BUFFERS_MB": "un quart de la mémoire, si les sessions le laissent",
    "PGBOUNCER_POOL_SIZE": "4 connexions par processeur (10 au moins), plus PGBOUNCER_SESSIONS",
    "PG_MAX_CONNECTIONS": "les pools, sans ôter de connexion directe",
    "PROXY_THREADS": "un pour 4 processeurs, 16 au plus",
    "effective_cache_size": "trois quarts de la mémoire ; n'en réserve pas",
    "work_mem": "la mémoire des sessions, à 4 tris par connexion des pools",
    "maintenance_work_mem": "un seizième de la mémoire : index, VACUUM",
    "max_wal_size": "un vingtième du disque du WAL, un cinquième s'il lui est réservé",
    "wal_recycle": "off au-delà de 1 Go : recyclé, le WAL allonge un failover",
    "max_slot_wal_keep_size": "le double de cette part, pour un réplica absent",
    "max_worker_processes": "ceux des requêtes parallèles, et 4 pour les abonnements",
    "max_parallel_workers": "un par processeur",
    "max_parallel_workers_per_gather": "la moitié des processeurs, 4 au plus",
    "max_parallel_maintenance_workers": "de même",
    "autovacuum_max_workers": "un pour 4 processeurs, de 3 à 8",
}


@dataclass(frozen=True)
class Size:
    """The resources of a whole machine, or one PostgreSQL's share of them."""

    memory_mb: int
    processors: int
    disk_mb: int
    # The disk holds neither data nor backups.
    wal_only: bool = False

    @property
    def wal_mb(self) -> int:
        """The part of the disk that the WAL may count on."""
        return self.disk_mb * (4 if self.wal_only else 1) // 5


@dataclass(frozen=True)
class Reserved:
    """What other clusters take of a machine."""

    memory_mb: int = 0
    pg_nodes: int = 0
    # This many data directories and backup repositories are in the engine's storage.
    stored: int = 0


@dataclass(frozen=True)
class Advice:
    """A proposal for a variable (in capitals) or a PostgreSQL setting; ``why`` is in French."""

    name: str
    current: str
    proposed: str
    why: str


def share(
    topology: Topology,
    sizes: Mapping[Machine, Size],
    disks: Mapping[str, int],
    reserved: Mapping[Machine, Reserved] | None = None,
) -> Size:
    """Return what each PostgreSQL can count on, from the sizes of their machines.

    ``disks`` gives, in MiB and by node, the dedicated disk that holds its WAL, if there is one.
    """
    others = dict.fromkeys(sizes, Reserved()) | dict(reserved or {})
    rows = []
    for machine, size in sizes.items():
        kinds = [kind_of(node) for node in topology.nodes if topology.machine(node) == machine]
        system = max(MIB_PER_GIB, size.memory_mb // 10)
        beside = others[machine].memory_mb + sum(BESIDE_MB[kind] for kind in kinds)
        memory = max(size.memory_mb - system - beside, 0)
        nodes = kinds.count("pg")
        rows.append(
            (memory // nodes, max(size.processors // (nodes + others[machine].pg_nodes), 1))
        )
    memory, processors = map(min, zip(*rows, strict=True))
    shares = []
    for node in topology.pg:
        neighbours, wal_only = disk_layout.wal_neighbours(topology, node)
        if node not in disks:  # a dedicated disk belongs to one cluster
            neighbours += others[topology.machine(node)].stored
        disk = disks.get(node, sizes[topology.machine(node)].disk_mb)
        shares.append(Size(memory, processors, disk // neighbours, wal_only))
    return min(shares, key=lambda one: one.wal_mb)


def propose(topology: Topology, size: Size) -> Settings:
    """Return the settings tuned for this share; the operator's other settings are kept."""
    s = _with_pg_settings(
        _pools(topology, size.processors), _workers(topology.settings, size.processors)
    )
    s = _memory(s, size.memory_mb)
    s = dataclasses.replace(s, proxy_threads=_clamp(1, size.processors // 4, 16))
    s = _with_pg_settings(s, _query_memory(s, len(topology.pgbouncer)))
    return _with_pg_settings(s, _wal(size.wal_mb))


def _clamp(least: int, wanted: int, most: int) -> int:
    return max(least, min(wanted, most))


def _format_size(mebibytes: int) -> str:
    """Format a size for PostgreSQL, in whole GB from 4 GB on."""
    whole = mebibytes >= 4 * MIB_PER_GIB or not mebibytes % MIB_PER_GIB
    return f"{mebibytes // MIB_PER_GIB}GB" if whole else f"{mebibytes}MB"


def _with_pg_settings(s: Settings, values: Mapping[str, object]) -> Settings:
    """Add these values to PG_SETTINGS, except new ones that equal the default."""
    chosen = dict(s.pg_settings)
    new = {n: str(v) for n, v in values.items() if n in chosen or str(v) != DEFAULTS[n]}
    return dataclasses.replace(s, pg_settings=tuple((chosen | new).items()))


def _pools(topology: Topology, processors: int) -> Settings:
    """Size the pools, without taking away direct connections that applications may rely on."""
    s, poolers = topology.settings, len(topology.pgbouncer)
    wanted = s.pgbouncer_sessions + max(4 * processors, 10)
    headroom = (MOST_CONNECTIONS - s.pg_max_connections) // poolers
    pool = min(wanted, MOST_POOL, s.pgbouncer_pool_size + headroom)
    connections = s.pg_max_connections + poolers * max(pool - s.pgbouncer_pool_size, 0)
    return dataclasses.replace(s, pgbouncer_pool_size=pool, pg_max_connections=connections)


def _workers(s: Settings, processors: int) -> dict[str, int]:
    """Size the workers; max_worker_processes never drops: extensions and subscriptions use it."""
    parallel = min(processors, 1024)  # PostgreSQL's bound
    each = _clamp(1, processors // 2, 4)
    return {
        "max_worker_processes": max(tuning.count(s, "max_worker_processes"), parallel + 4),
        "max_parallel_workers": parallel,
        "max_parallel_workers_per_gather": each,
        "max_parallel_maintenance_workers": each,
        "autovacuum_max_workers": _clamp(3, processors // 4, 8),
    }


def _memory(s: Settings, share_mb: int) -> Settings:
    """Size the memory limit; it reserves nothing, so it may exceed a machine that is too small."""
    sessions = rules.memory_needed(s) - s.pg_shared_buffers_mb
    memory = _clamp(LEAST_MB, share_mb // 256 * 256, MOST_MB)
    buffers = _clamp(128, memory - sessions, memory // 4)
    memory = max(memory, sessions + buffers)
    return dataclasses.replace(s, pg_memory_mb=memory, pg_shared_buffers_mb=buffers)


def _query_memory(s: Settings, poolers: int) -> dict[str, str]:
    """Size query memory; a parallel hash join takes twice work_mem per process in /dev/shm."""
    sessions = int(s.pg_memory_mb * tuning.PROMISED) - s.pg_shared_buffers_mb
    joined = s.pg_shm_mb // (2 * (tuning.count(s, "max_parallel_workers_per_gather", 2) + 1))
    each = sessions // (4 * poolers * s.pgbouncer_pool_size)
    return {
        "effective_cache_size": _format_size(s.pg_memory_mb * 3 // 4),
        "work_mem": _format_size(_clamp(4, each, min(joined, 256))),
        "maintenance_work_mem": _format_size(_clamp(64, s.pg_memory_mb // 16, 2 * MIB_PER_GIB)),
    }


def _wal(room_mb: int) -> dict[str, str]:
    """Size the WAL; crash recovery replays up to max_wal_size, so it is capped at 16 GB."""
    most = _clamp(1, room_mb // 4 // MIB_PER_GIB, 16) * MIB_PER_GIB
    # A promotion deletes the recycled segments, and pg_rewind copies those that are left.
    recycling = {"wal_recycle": "off"} if most > MIB_PER_GIB else {}
    return {
        "max_wal_size": _format_size(most),
        **recycling,
        "max_slot_wal_keep_size": _format_size(
            _clamp(2, room_mb // 2 // MIB_PER_GIB, 256) * MIB_PER_GIB
        ),
    }


def rejoin_seconds(topology: Topology, s: Settings) -> int:
    """Return the longest that a failover leaves no synchronous standby, on the reference machine.

    It is zero when another standby can become synchronous without waiting for the former primary.
    """
    candidates = [node for node in topology.pg if topology.sync_priority(node)]
    if len(candidates) > PRIMARY_AND_STANDBY:
        return 0
    wal_mb = tuning.wal_limits(s, archived=bool(topology.backup)).max_wal_size
    recycles = is_on(dict(s.pg_settings).get("wal_recycle", DEFAULTS["wal_recycle"]))
    per_gib = RECYCLED_SECONDS_PER_GIB if recycles else SECONDS_PER_GIB
    return REJOIN_SECONDS + per_gib * wal_mb // MIB_PER_GIB


def compared(current: Settings, proposed: Settings) -> Iterator[Advice]:
    """Yield the current and proposed value of every tuned setting, changed or not."""

    def value(s: Settings, name: str) -> str:
        if name.isupper():
            return str(getattr(s, name.lower()))
        return dict(s.pg_settings).get(name, DEFAULTS[name])

    for name, why in WHY.items():
        yield Advice(name, value(current, name), value(proposed, name), why)


def variables(proposed: Settings, advice: Iterable[Advice]) -> dict[str, str]:
    """Return the variables of ``.env`` that change, as text."""
    changed = {one.name: one.proposed for one in advice if one.proposed != one.current}
    found = {name: value for name, value in changed.items() if name.isupper()}
    if found != changed:
        found["PG_SETTINGS"] = pg_settings.format_pairs(proposed.pg_settings)
    return found
