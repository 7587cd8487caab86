"""Settings of PostgreSQL that an operator chooses (PG_SETTINGS), and the room that they take.

All are open but those that hold a promise, or that have a variable of their own. They go to
postgresql.base.conf, or to Patroni's shared configuration when it takes them from nowhere else.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING

from citadelle.model.parsing import pg_values

if TYPE_CHECKING:
    from citadelle.model.settings import Settings

Chosen = tuple[tuple[str, str], ...]
MIB = 2**20

# Names, as patterns, and the variable of .env that sets them.
VARIABLES = {
    "max_connections": "PG_MAX_CONNECTIONS",
    "shared_buffers": "PG_SHARED_BUFFERS_MB",
    "temp_file_limit": "PG_TEMP_FILES_MB",
    "archive_timeout": "BACKUP_ARCHIVE_SECONDS",
    "ssl_min_protocol_version": "CLIENT_TLS_MIN",
    "port": "PG_PORT",
    "cluster_name": "CLUSTER_NAME",
    "synchron(ous|ized)_standby_(names|slots)": "REMOTE_REPLICATION et SYNCHRONOUS_STRICT",
    r"pgaudit\..+": "TRACE_READS et TRACE_WRITES",
}
# Names, as patterns, and the promise that another value would break.
REFUSED = {
    r"include(_dir|_if_exists)?|(config|hba|ident|external_pid)_file|data_directory"
    r"|allow_alter_system": "la configuration ne vient que des fichiers livrés",
    r"ssl(_\w+)?|password_encryption|scram_iterations|krb_server_keyfile|authentication_timeout"
    r"|listen_addresses|unix_socket_\w+|lo_compat_privileges": (
        "chaque connexion reste chiffrée, prouvée et tenue à ses droits"
    ),
    r"fsync|full_page_writes|synchronous_commit|wal_log_hints|data_sync_retry|zero_damaged_pages"
    r"|ignore_(checksum_failure|invalid_pages|system_indexes)|allow_system_table_mods": (
        "un commit acquitté pourrait se perdre, ou une corruption passer inaperçue"
    ),
    r"archive_\w+|restore_command": "les sauvegardes et le retour à un instant donné en dépendent",
    r"\w+_(preload|validator)_libraries|dynamic_library_path|jit_provider|recovery_end_command"
    r"|extension_(destdir|control_path)": "PostgreSQL n'exécute que le code livré avec le cluster",
    r"hot_standby|primary_(conninfo|slot_name)|recovery_(target\w*|min_apply_delay)"
    r"|wal_(sender_timeout|receiver_timeout|receiver_status_interval)|tcp_keepalives_\w+": (
        "la réplication et les délais de bascule en dépendent"
    ),
    r"(superuser_)?reserved_connections|track_activities|update_process_title"
    r"|(pre|post)_auth_delay": "le cluster doit toujours pouvoir entrer et surveiller les sessions",
    r"logging_collector|event_source|log_(destination|directory|filename|file_mode|rotation_\w+"
    r"|truncate_on_rotation|min_messages|error_verbosity|(dis)?connections|replication_commands"
    r"|timezone|hostname)": "la trace d'audit en dépend (sa durée : LOG_DAYS et LOG_MAX_MB)",
    r"log_(statement|min_error_statement|min_duration_sample|transaction_sample_rate)"
    r"|debug_print_\w+|pg_stat_statements\.track_utility": (
        "les mots de passe du cluster pourraient être écrits (voyez log_min_duration_statement)"
    ),
    r"search_path|role|session_(authorization|replication_role)|default_transaction_read_only"
    r"|transaction_(isolation|read_only|deferrable)|client_encoding|intervalstyle|exit_on_error"
    r"|standard_conforming_strings|quote_all_identifiers": (
        "il changerait aussi les sessions du cluster ; donnez-le au rôle (ALTER ROLE … SET)"
    ),
}
# Values, as patterns, of settings that are open otherwise.
REFUSED_VALUES = {
    "max_slot_wal_keep_size": ("-.*", "un réplica absent remplirait le disque du primaire"),
    "wal_level": ("minimal", "ni réplica ni sauvegarde continue avec ce niveau"),
    "default_transaction_isolation": (
        "serializable",
        "un réplica refuserait toute requête ; donnez-le au rôle (ALTER ROLE … SET)",
    ),
    "datestyle": (
        ".*(sql|postgres|german).*",
        "le cluster lit les dates en ISO ; donnez un autre format au rôle (ALTER ROLE … SET)",
    ),
}

# What Patroni only takes from its shared configuration (ConfigHandler.CMDLINE_OPTIONS, 4.1.5), as
# pg_settings.setting spells it: the cluster's default, and the least. Patroni ignores less, without
# an error; nine nodes need ten senders and slots.
NUMBERS = {
    "max_wal_senders": (10, 10),
    "max_replication_slots": (10, 10),
    "max_worker_processes": (8, 2),
    "max_prepared_transactions": (0, 0),
    "max_locks_per_transaction": (64, 32),
    "wal_keep_size": (256, 16),
}
# The same for words: each spelling and what it stands for; the first is the default.
WORDS = {
    "wal_level": dict.fromkeys(("replica", "hot_standby", "archive"), "replica")
    | {"logical": "logical"},
    "track_commit_timestamp": dict.fromkeys(("off", "false", "no", "0"), "off")
    | dict.fromkeys(("on", "true", "yes", "1"), "on"),
}
# PostgreSQL's largest integer; Patroni would lower a larger one by itself.
LARGEST = 2**31 - 1

# Beside PostgreSQL's sessions: its own processes and default workers, Patroni's threads, health
# checks.
PROCESSES = 212
# Shared memory, in bytes, of a lock and of a predicate lock, of a prepared transaction, a slot and
# a statement of pg_stat_statements (seen in shared_memory_size, 17, and rounded up).
LOCK, PREDICATE, PREPARED, SLOT, STATEMENT = 450, 300, 4096, 400, 500
CACHES = re.compile(
    r"(commit_timestamp|multixact_\w+|notify|serializable|(sub)?transaction)_buffers"
)
# As docker/postgres/governor.py: of the container's memory, what all sessions may be promised; and
# what a process takes for each byte that a setting grants it.
PROMISED, OVERHEAD = 0.7, 1.5


def settings(value: str) -> Chosen:
    """Return names and values in one spelling; raise ValueError, in French, for what is refused."""
    found: dict[str, str] = {}
    for name, wanted in pg_values.pairs(value):
        if reason := refusal(name):
            raise ValueError(f"« {name} » {reason}")
        pattern, reason = REFUSED_VALUES.get(name, ("", ""))
        if reason and re.fullmatch(pattern, wanted.strip(), re.IGNORECASE):
            raise ValueError(f"« {name}={wanted} » : {reason}")
        if name in found:
            raise ValueError(f"« {name} » est donné deux fois")
        found[name] = _for_patroni(name, wanted)
    return tuple(found.items())


def refusal(name: str) -> str:
    """Return why no value of a setting is taken, in French; nothing when it is open."""
    for pattern, variable in VARIABLES.items():
        if re.fullmatch(pattern, name):
            return f"se règle par {variable}"
    for pattern, reason in REFUSED.items():
        if re.fullmatch(pattern, name):
            return f"ne se règle pas ici : {reason}"
    return ""


def _for_patroni(name: str, value: str) -> str:
    """Return a value of the shared configuration as Patroni takes it; any other as it is."""
    if name in WORDS:
        if value.lower() not in WORDS[name]:
            known = " ou ".join(dict.fromkeys(WORDS[name].values()))
            raise ValueError(f"« {name}={value} » : attendu {known}")
        return WORDS[name][value.lower()]
    if name not in NUMBERS:
        return value
    least, sized = NUMBERS[name][1], name == "wal_keep_size"
    number = pg_values.size(value, MIB) // MIB if sized else int(value) if value.isdecimal() else -1
    if not least <= number <= LARGEST:
        wanted = f"une taille, {least}MB" if sized else f"un entier, {least}"
        raise ValueError(f"« {name}={value} » : attendu {wanted} au moins")
    return str(number)


def shared(s: Settings) -> dict[str, int | str]:
    """Return the settings that go through Patroni's shared configuration, defaults included."""
    chosen = dict(s.pg_settings)
    if s.catalog.slots:
        chosen.setdefault("wal_level", "logical")
    words = {name: chosen.get(name, next(iter(known))) for name, known in WORDS.items()}
    return {name: count(s, name) for name in NUMBERS} | words


def local(s: Settings) -> dict[str, str]:
    """Return what PG_SETTINGS, and pg_cron's database, have for postgresql.base.conf."""
    cron = {"cron.database_name": own[0].name} if (own := s.catalog.having("pg_cron")) else {}
    return cron | {name: value for name, value in s.pg_settings if name not in NUMBERS | WORDS}


def count(s: Settings, name: str, default: int = 0) -> int:
    """Return a setting that is a whole number; PostgreSQL will judge one that is not."""
    value = dict(s.pg_settings).get(name, "")
    if not value and name in ("max_wal_senders", "max_replication_slots") and s.catalog.slots:
        # By tens, since a change restarts PostgreSQL; a subscriber's first copy takes two more.
        return NUMBERS[name][0] + (len(s.catalog.slots) + 12) // 10 * 10
    return int(value) if value.isdecimal() else NUMBERS.get(name, (default,))[0]


def size(s: Settings, name: str, unit: int, default: int = 0) -> int:
    """Return a setting in bytes; ``unit`` is that of a bare number."""
    found = pg_values.size(dict(s.pg_settings).get(name, ""), unit)
    return default if found < 0 else found


def _raised(s: Settings, name: str, default: int = 0) -> int:
    """Return by how much a number is above its default."""
    return max(count(s, name, default) - NUMBERS.get(name, (default,))[0], 0)


def more_workers(s: Settings) -> int:
    """Return how many workers and WAL senders there may be beyond the default ones."""
    return _raised(s, "max_worker_processes") + _raised(s, "max_wal_senders")


def processes(s: Settings) -> int:
    """Return the bound on a container's processes; no setting that is reloaded changes it."""
    # From 18 on, autovacuum_max_workers is reloaded, within these slots.
    vacuum = (
        ("autovacuum_max_workers", 3) if s.pg_major == "17" else ("autovacuum_worker_slots", 16)
    )
    return s.pg_max_connections + PROCESSES + more_workers(s) + _raised(s, *vacuum)


def shm_mb(s: Settings) -> int:
    """Return what parallel queries may share, in MiB: a quarter of what sessions have.

    It does not follow work_mem, which is reloaded: a container would be replaced for it.
    """
    return max(256, s.pg_memory_mb // 12, (s.pg_memory_mb - s.pg_shared_buffers_mb) // 4)


def more_shared_mb(s: Settings) -> int:
    """Return the shared memory that PG_SETTINGS adds to PostgreSQL's tables, in MiB."""
    prepared = count(s, "max_prepared_transactions")
    holders = s.pg_max_connections + more_workers(s) + prepared
    each = (
        LOCK * _raised(s, "max_locks_per_transaction")
        + PREDICATE * _raised(s, "max_pred_locks_per_transaction", 64)
        + size(s, "track_activity_query_size", 1)
    )
    caches = sum(size(s, name, 8192) for name, _ in s.pg_settings if CACHES.fullmatch(name))
    tables = (
        (PREPARED + 64 * (LOCK + PREDICATE)) * prepared
        + SLOT * _raised(s, "max_replication_slots")
        + STATEMENT * _raised(s, "pg_stat_statements.max", 5000)
    )
    return (holders * each + tables + caches + size(s, "min_dynamic_shared_memory", MIB)) // MIB


def oversized(s: Settings) -> Iterator[str]:
    """Say, in French, which memory settings the container cannot honour in full.

    They are upper bounds, which small queries never reach: a warning, not a refusal.
    """
    factor = dict(s.pg_settings).get("hash_mem_multiplier", "")
    hashed = size(s, "work_mem", 1024) * (float(factor) if pg_values.is_number(factor) else 2)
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
    if workers and (joined := hashed * (workers + 1) / MIB) > shm_mb(s):
        needs["work_mem"] = max(needs["work_mem"], s.pg_shared_buffers_mb + 4 * joined)
    for name, needed in needs.items():
        if needed > s.pg_memory_mb:
            yield (
                f"PG_SETTINGS : une opération qui prend tout {name} = {dict(s.pg_settings)[name]} "
                f"manquera de mémoire ; portez PG_MEMORY_MB à {int(needed) + 1}"
            )
