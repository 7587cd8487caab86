"""Name the tables on which a publication makes UPDATE and DELETE fail."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.model.finding import Code, Finding
from citadelle.observe.doctor_advice import Facts
from citadelle.observe.remedies import as_owner


def replica_identities(facts: Facts) -> Iterator[Finding]:
    """Look at every publication, since a slot's consumer may read any, and none needs a reader."""
    for row in facts["unidentified"]:
        remedy = "donnez-lui une clé primaire sans colonne générée, et REPLICA IDENTITY DEFAULT"
        if row["can_be_full"]:
            sql = f"ALTER TABLE {row['name']} REPLICA IDENTITY FULL"
            remedy = (
                "donnez-lui une clé primaire, et REPLICA IDENTITY DEFAULT ; sinon, en écrivant "
                f"plus de WAL, {as_owner(sql, row['base'], declared=row['declared'])}"
            )
        yield Finding(
            Code.NO_REPLICA_IDENTITY,
            f"Base {row['base']}, {row['name']} : UPDATE et DELETE y échouent",
            row["base"],
            f"La publication {row['publication']} la contient, et elle n'a pas de REPLICA IDENTITY "
            "utilisable.",
            remedy,
        )
