"""Name the schema changes that were left unfinished, and the outdated extensions."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from citadelle.model.finding import Code, Finding
from citadelle.observe.doctor_advice import Facts, Row
from citadelle.observe.remedies import as_owner, as_superuser


def _as_owner(sql: str, row: Row) -> str:
    return as_owner(sql, row["base"], declared=row["declared"])


def indexes(facts: Facts) -> Iterator[Finding]:
    """Name the invalid indexes."""
    for row in facts["indexes"]:
        drop = as_superuser(f"DROP INDEX CONCURRENTLY {row['name']}", row["base"])
        if row["leftover"]:
            cause, remedy = "C'est le reste d'un REINDEX ou d'un DROP INDEX interrompu", drop
        else:
            # The catalog does not say which of the two statements it was.
            cause = "Un CREATE INDEX ou un DROP INDEX CONCURRENTLY n'a pas abouti"
            remedy = as_superuser(f"REINDEX INDEX CONCURRENTLY {row['name']}", row["base"])
            if row["unique"]:
                remedy = f"ôtez les doublons s'il y en a, puis {remedy}"
            if not row["attached"]:  # PostgreSQL refuses to drop a part of a partitioned index
                remedy = f"s'il doit servir, {remedy} ; sinon, {drop}"
        yield Finding(
            Code.INVALID_INDEX,
            f"Base {row['base']}, index invalide : {row['name']}",
            row["base"],
            f"{cause} : aucune requête ne s'en sert, et il peut ralentir les écritures.",
            remedy,
        )


def partitioned_indexes(facts: Facts) -> Iterator[Finding]:
    """Name the partitioned indexes that lack a partition."""
    for row in facts["partitioned_indexes"]:
        yield Finding(
            Code.INVALID_INDEX,
            f"Base {row['base']}, index partitionné incomplet : {row['name']}",
            row["base"],
            "Au moins une partition n'a pas d'index valide qui lui soit attaché.",
            "attachez ceux qui manquent (ALTER INDEX … ATTACH PARTITION) ; ou refaites-le, ce qui "
            f"bloque la table jusqu'à la fin : {_as_owner(row['rebuild'], row)}",
        )


def detachments(facts: Facts) -> Iterator[Finding]:
    """Name the partitions whose detachment was interrupted."""
    for row in facts["detachments"]:
        yield Finding(
            Code.PENDING_DETACH,
            f"Base {row['base']} : la partition {row['name']} est à moitié détachée",
            row["base"],
            f"Un DETACH PARTITION CONCURRENTLY a été interrompu : {row['parent']} ne montre plus "
            "ses lignes, et refuse un autre détachement de ce genre.",
            _as_owner(f"ALTER TABLE {row['parent']} DETACH PARTITION {row['name']} FINALIZE", row),
        )


def extensions(facts: Facts) -> Iterator[Finding]:
    """Name the extensions that the image can update."""
    for row in facts["extensions"]:
        words = ("invoke", "db.extension", row["name"], "--base", row["base"], "--update")
        yield Finding(
            Code.OUTDATED_EXTENSION,
            f"Base {row['base']} : l'extension {row['name']} est en version {row['installed']}, "
            f"et l'image a la {row['available']}",
            row["base"],
            "Ses objets SQL n'ont pas les corrections de cette version.",
            f"« {shlex.join(words)} »",
        )
