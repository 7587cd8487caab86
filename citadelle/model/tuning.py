"""Settings of PostgreSQL that an operator chooses (PG_SETTINGS).

Only what makes it faster or slower: who enters, what is kept, traced or replicated, and what runs
as a program have their places in ``config/``.
"""

from __future__ import annotations

import re

# By family, as in the manual, 19: memory, writing, planner, parallel work, vacuum.
ALLOWED = re.compile(
    r"(\w+_)?work_mem|hash_mem_multiplier|temp_buffers|max_slot_wal_keep_size"
    r"|effective_\w+|maintenance_io_concurrency"
    r"|(min|max)_wal_size|wal_(buffers|compression)|checkpoint_(timeout|completion_target)"
    r"|bgwriter_\w+"
    r"|enable_\w+|\w+_cost|default_statistics_target|(from|join)_collapse_limit|jit"
    r"|max_parallel_\w+"
    r"|(auto)?vacuum_\w+|deadlock_timeout"
    r"|hot_standby_feedback|max_standby_(streaming|archive)_delay"
    r"|log_(autovacuum_min_duration|temp_files)"
)
# A number and its unit, or a word: PostgreSQL itself says whether it takes it.
VALUE = re.compile(r"[A-Za-z0-9_.%-]{1,63}")


def settings(value: str) -> tuple[tuple[str, str], ...]:
    """Return names and values, parted by semicolons; raise ValueError, in French, for another."""
    found: dict[str, str] = {}
    for item in filter(None, map(str.strip, value.split(";"))):
        name, _, wanted = (part.strip() for part in item.partition("="))
        if not VALUE.fullmatch(wanted):
            raise ValueError(f"« {item} » : attendu « nom=valeur », par exemple max_wal_size=8GB")
        if not ALLOWED.fullmatch(name):
            raise ValueError(
                f"« {name} » ne se règle pas ici : mémoire, WAL, planificateur, parallélisme, "
                "vacuum et conflits de rejeu seulement ; "
                "celui d'une session se donne au rôle (ALTER ROLE … SET)"
            )
        if name == "max_slot_wal_keep_size" and wanted.startswith("-"):
            raise ValueError(f"« {item} » : un réplica absent remplirait le disque du primaire")
        if name in found:
            raise ValueError(f"« {name} » est donné deux fois")
        found[name] = wanted
    return tuple(found.items())
