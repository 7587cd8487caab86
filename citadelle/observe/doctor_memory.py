"""Say when PostgreSQL lacks memory for its sorts or its cache."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.base.numbers import duration
from citadelle.model.finding import Code, Finding
from citadelle.observe.doctor_advice import Facts
from citadelle.shared.thresholds import DAY, GIB

SPILLED_BYTES_PER_DAY = 20 * GIB
# Blocks are 8 kB. The hit ratio is ignored below 80 GB read, while the cache may still be cold.
READ_BLOCKS, CACHED = 10_000_000, 0.9


def temporary_files(facts: Facts) -> Iterator[Finding]:
    """Name the databases that sort much on disk."""
    for row in facts["spills"]:
        if row["bytes"] * DAY > SPILLED_BYTES_PER_DAY * max(row["seconds"], DAY):
            yield Finding(
                Code.TEMPORARY_FILES,
                f"Base {row['name']} : {row['bytes'] // GIB} Gio de tris écrits sur "
                f"disque en {duration(row['seconds'])}",
                row["name"],
                "Des tris et des jointures ne tiennent pas dans work_mem.",
                "donnez-en plus au rôle qui les fait : ALTER ROLE … SET work_mem = '64MB'",
            )


def cache_hit_ratio(facts: Facts) -> Iterator[Finding]:
    """Say when the data in use do not fit in PostgreSQL's cache."""
    (row,) = facts["reads"]
    share = row["cached"] / max(row["cached"] + row["read"], 1)
    if row["read"] > READ_BLOCKS and share < CACHED:
        yield Finding(
            Code.CACHE_MISSES,
            f"{100 * share:.0f} % seulement des lectures trouvent leur page en mémoire",
            reason="Les données qui servent ne tiennent pas dans le cache de PostgreSQL.",
            remedy="augmentez PG_SHARED_BUFFERS_MB (un quart de PG_MEMORY_MB au plus) : "
            "« invoke up »",
        )
