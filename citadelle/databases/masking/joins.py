"""Guess from the names of columns the joins that no foreign key declares."""

from __future__ import annotations

import re

from citadelle.databases.masking.plan import Field, Plan
from citadelle.model.parsing import spelling

# These names mean the same identifier in every table, even if none has it as a unique key.
SHARED_NAMES = ("ipp", "iep", "nda", "matricule", "rpps", "adeli")
# These names mean something else in each table.
GENERIC_NAMES = ("id", "uuid", "code", "n", "no", "num", "numero", "identifiant", "nom", "name")
SHORTEST_ABBREVIATION = 3


def undeclared(plan: Plan) -> dict[Field, Field]:
    """Return the columns that seem to refer to a key of another table, each with that key."""
    fields = [one for one in plan.remaining() if not one.table.in_foreign_key(one.column.name)]
    keys: dict[str, Field] = {}
    for field in sorted(fields, key=lambda one: not one.table.is_unique(one.column.name)):
        for name in _referring_names(field):
            keys.setdefault(name, field)
    keys = _abbreviations(fields) | keys
    references = {}
    for field in fields:
        key = keys.get(_letters(field.column.name))
        if key and key.table is not field.table:
            references[field] = key
    return references


def _abbreviations(fields: list[Field]) -> dict[str, Field]:
    """Return the names, such as pat_id, that can stand for only one table's primary key."""
    found: dict[str, list[Field]] = {}
    for field in (one for one in fields if one.table.primary_key == (one.column.name,)):
        table = _letters(field.table.name[1])
        for length in range(SHORTEST_ABBREVIATION, len(table) + 1):
            for form in ("{}id", "id{}", "num{}", "ref{}", "{}ref", "fk{}"):
                found.setdefault(form.format(table[:length]), []).append(field)
    return {name: keys[0] for name, keys in found.items() if len(keys) == 1}


def _referring_names(field: Field) -> list[str]:
    """Return the likely names of a column that refers to this one, such as patient_id."""
    column = _letters(field.column.name)
    table = _letters(field.table.name[1]).removesuffix("s")
    if column not in SHARED_NAMES and not field.table.is_unique(field.column.name):
        return []
    qualified = [f"{table}{column}", f"{table}s{column}", f"{column}{table}"]
    return qualified if column in GENERIC_NAMES else [column, *qualified]


def _letters(name: str) -> str:
    return re.sub(r"[\W_]", "", spelling.folded(name))
