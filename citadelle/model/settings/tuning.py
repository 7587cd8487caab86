"""Derive PostgreSQL's effective settings from PG_SETTINGS, and the space that they take."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from citadelle.model.parsing import pg_settings
from citadelle.model.parsing.pg_settings import MIB, NUMBERS, WORDS
from citadelle.model.settings import backup_processes
from citadelle.model.settings.fields import Settings
from citadelle.model.settings.majors import MAJORS

# These processes come on top of the sessions: PostgreSQL's own and its default workers, Patroni's
# threads, and health checks.
PROCESSES = 212
# These are the bytes of shared memory per lock, predicate lock, prepared transaction, slot and
# pg_stat_statements entry (measured by shared_memory_size on 17, and rounded up).
LOCK, PREDICATE, PREPARED, SLOT, STATEMENT = 450, 300, 4096, 400, 500
CACHES = re.compile(
    r"(commit_timestamp|multixact_\w+|notify|serializable|(sub)?transaction)_buffers"
)
# These are the share of the container's memory that all sessions may commit, as in
# docker/postgres/governor.py, and the bytes that a process takes per byte that a setting grants it.
PROMISED, OVERHEAD = 0.7, 1.5
# A slot may only use the plugins that PostgreSQL is told to trust; these are its default.
BUILT_IN_PLUGINS = ("pgoutput", "test_decoding")
LOCKS = "max_locks_per_transaction"
NEVER_BANNED = "credcheck.whitelist_auth_failure"


def shared(s: Settings) -> dict[str, int | str]:
    """Return the settings of Patroni's dynamic configuration, defaults included."""
    chosen = dict(s.pg_settings)
    if s.catalog.slots:
        chosen.setdefault("wal_level", "logical")
    words = {name: chosen.get(name, next(iter(known))) for name, known in WORDS.items()}
    return {name: count(s, name) for name in NUMBERS} | words


def local(s: Settings) -> dict[str, str]:
    """Return the settings for postgresql.base.conf: PG_SETTINGS and what libraries need."""
    cron = {"cron.database_name": own[0].name} if (own := s.catalog.having("pg_cron")) else {}
    chosen = cron | {name: value for name, value in s.pg_settings if name not in NUMBERS | WORDS}
    if "credcheck" in s.preloaded:
        # Otherwise a few wrong passwords would lock replication or the poolers out.
        users = (s.postgres_user, s.replicator_user, s.rewind_user, s.pgbouncer_auth_user)
        roles = (*users, s.monitoring_user, "citadelle_backup", chosen.get(NEVER_BANNED, ""))
        chosen[NEVER_BANNED] = ",".join(filter(None, roles))
    if plugins := sorted({slot.plugin for slot in s.catalog.slots} - {*BUILT_IN_PLUGINS}):
        chosen.setdefault("output_plugin_libraries", ", ".join((*BUILT_IN_PLUGINS, *plugins)))
    return chosen


def count(s: Settings, name: str, default: int = 0) -> int:
    """Return an integer setting, or its default; PostgreSQL reports an invalid value."""
    value = dict(s.pg_settings).get(name, "")
    if not value and name in ("max_wal_senders", "max_replication_slots") and s.catalog.slots:
        # Grow by tens, as a change needs a restart; a subscriber's initial copy takes two more.
        return NUMBERS[name][0] + (len(s.catalog.slots) + 12) // 10 * 10
    if not value and name == LOCKS:
        # The connections are bounded by the memory too, so the table takes under a tenth of it.
        return next((n for n in (4096, 2048) if s.pg_memory_mb >= 32 * n), NUMBERS[name][0])
    return int(value) if value.isdecimal() else NUMBERS.get(name, (default,))[0]


def size(s: Settings, name: str, unit: int, default: int = 0) -> int:
    """Return a setting in bytes; ``unit`` is that of a bare number."""
    found = pg_settings.parse_size(dict(s.pg_settings).get(name, ""), unit)
    return default if found < 0 else found


@dataclass(frozen=True)
class WalLimits:
    """The settings that bound a node's WAL, in MiB; the defaults are the cluster's."""

    max_wal_size: int = 1024
    max_slot_wal_keep_size: int = 2048
    wal_keep_size: int = NUMBERS["wal_keep_size"][0]
    archive_queue: int = 0

    @property
    def kept(self) -> tuple[str, int]:
        """The setting that keeps the most old WAL, and its value; they keep the same segments."""
        sizes = {
            "max_slot_wal_keep_size": self.max_slot_wal_keep_size,
            "wal_keep_size": self.wal_keep_size,
            "BACKUP_QUEUE_MB": self.archive_queue,
        }
        return max(sizes.items(), key=lambda row: row[1])

    @property
    def most_mb(self) -> int:
        """The size that pg_wal may reach: only a checkpoint removes what is no longer kept."""
        return self.max_wal_size + self.kept[1]


def wal_limits(s: Settings, *, archived: bool) -> WalLimits:
    """Return the limits of a node's WAL; ``archived`` means that the cluster has a repository."""
    usual = WalLimits()
    return WalLimits(
        size(s, "max_wal_size", MIB, usual.max_wal_size * MIB) // MIB,
        size(s, "max_slot_wal_keep_size", MIB, usual.max_slot_wal_keep_size * MIB) // MIB,
        count(s, "wal_keep_size"),
        s.backup_queue_mb if archived else 0,
    )


def _above_default(s: Settings, name: str, default: int = 0) -> int:
    """Return by how much a number is above its default."""
    return max(count(s, name, default) - NUMBERS.get(name, (default,))[0], 0)


def more_workers(s: Settings) -> int:
    """Return how many workers and WAL senders there may be beyond the default ones."""
    return _above_default(s, "max_worker_processes") + _above_default(s, "max_wal_senders")


def processes(s: Settings) -> int:
    """Return a container's process limit; no reloadable setting affects it."""
    vacuum = MAJORS[s.pg_major].autovacuum_limit
    more = more_workers(s) + _above_default(s, *vacuum) + backup_processes.bounds(s).extra
    return s.pg_max_connections + PROCESSES + more


def more_shared_mb(s: Settings) -> int:
    """Return the shared memory that PG_SETTINGS adds to PostgreSQL's tables, in MiB."""
    prepared = count(s, "max_prepared_transactions")
    holders = s.pg_max_connections + more_workers(s) + prepared
    each = (
        LOCK * (_above_default(s, LOCKS) if LOCKS in dict(s.pg_settings) else 0)
        + PREDICATE * _above_default(s, "max_pred_locks_per_transaction", 64)
        + size(s, "track_activity_query_size", 1)
    )
    caches = sum(size(s, name, 8192) for name, _ in s.pg_settings if CACHES.fullmatch(name))
    tables = (
        (PREPARED + 64 * (LOCK + PREDICATE)) * prepared
        + SLOT * _above_default(s, "max_replication_slots")
        + STATEMENT * _above_default(s, "pg_stat_statements.max", 5000)
    )
    return (holders * each + tables + caches + size(s, "min_dynamic_shared_memory", MIB)) // MIB


def memory_warnings(s: Settings) -> Iterator[str]:
    """Yield a French warning for each memory setting that the container cannot fully honour.

    These settings are upper bounds that small queries never reach, so they are not refused.
    """
    factor = dict(s.pg_settings).get("hash_mem_multiplier", "")
    hashed = size(s, "work_mem", 1024) * (float(factor) if pg_settings.is_number(factor) else 2)
    names = ("maintenance_work_mem", "autovacuum_work_mem", "logical_decoding_work_mem")
    wanted = {"work_mem": hashed, **{name: size(s, name, 1024) for name in names}}
    wanted |= {name: size(s, name, 8192) for name in ("temp_buffers", "wal_buffers")}
    needs = {
        name: (s.pg_shared_buffers_mb + OVERHEAD * amount / MIB) / PROMISED
        for name, amount in wanted.items()
        if amount
    }
    # A parallel hash join holds that much for its leader and for each worker, in /dev/shm.
    workers = count(s, "max_parallel_workers_per_gather", 2)
    if workers and (joined := hashed * (workers + 1) / MIB) > s.pg_shm_mb:
        needs["work_mem"] = max(needs["work_mem"], s.pg_shared_buffers_mb + 4 * joined)
    for name, needed in needs.items():
        if needed > s.pg_memory_mb:
            yield (
                f"PG_SETTINGS : une opération qui prend tout {name} = {dict(s.pg_settings)[name]} "
                f"manquera de mémoire ; portez PG_MEMORY_MB à {int(needed) + 1}"
            )
