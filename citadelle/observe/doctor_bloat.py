"""Name the tables and the indexes that are much larger than their rows, even after a VACUUM."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from citadelle.base.numbers import quantity, size
from citadelle.model.finding import Code, Finding
from citadelle.observe.doctor_advice import Facts, Row
from citadelle.observe.remedies import as_superuser
from citadelle.shared import thresholds

QUERY = Path(__file__).with_suffix(".sql").read_text(encoding="utf-8")
WASTED_BYTES = 20_000_000
SHOWN = 5


def bloated(rows: list[Row]) -> list[Row]:
    """Return the relations that are at least half empty, the largest gain first."""
    share = thresholds.BLOAT_PERCENT.notice / 100
    found = [row for row in rows if (row["wasted"] or 0) >= share * row["bytes"]]
    return sorted(found, key=lambda row: -row["wasted"])


def unknown(rows: list[Row]) -> list[str]:
    """Return a sentence for each database in which some relations could not be estimated."""
    names: dict[str, list[str]] = defaultdict(list)
    for row in sorted(rows, key=lambda row: -row["bytes"]):
        if row["wasted"] is None:
            names[row["base"]].append(row["name"])
    return [
        f"Base {base} : pas de statistiques pour {quantity(len(found), 'relation')}, dont "
        f"{found[0]} ; lancez {as_superuser('ANALYZE', base)}."
        for base, found in names.items()
    ]


def describe(row: Row) -> Finding:
    """Return the advice for one relation. Both remedies run its expressions as its owner."""
    needed = size(row["bytes"] - row["wasted"])
    if row["is_index"]:
        kind, sql = "index", f"REINDEX INDEX CONCURRENTLY {row['name']}"
        cost = f"refaites-le, sans bloquer la table, avec {needed} libres"
    else:
        kind, sql = "table", f"VACUUM (FULL, ANALYZE) {row['name']}"
        cost = (
            "pendant un arrêt de l'application, car lectures et écritures attendront, et avec "
            f"{needed} libres plus la place de ses index"
        )
    return Finding(
        Code.BLOAT,
        f"Base {row['base']}, {kind} {row['name']} : environ {size(row['wasted'])} vides sur "
        f"{size(row['bytes'])}",
        row["base"],
        "VACUUM garde cette place pour de nouvelles lignes, et ne la rend pas au disque.",
        f"{cost} : {as_superuser(sql, row['base'])}",
    )


def bloat(facts: Facts) -> Iterator[Finding]:
    """Name the largest gains; `doctor --space` lists the others."""
    for row in bloated(facts["bloat"])[:SHOWN]:
        if row["wasted"] >= WASTED_BYTES:
            yield describe(row)
