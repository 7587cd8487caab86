"""The rules of a mask, their spellings, and the types that each one suits."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from citadelle.databases.masking.tables import ARRAY, STRING, Column


class Action(StrEnum):
    """What a rule does. `TODO` is what a draft says, and stops the dump like a missing rule.

    `SUBSTITUTE` is only read to be refused with the rule that replaces it (migration.py).
    """

    KEEP = "keep"
    EMPTY = "empty"
    KEY = "key"
    SHIFT = "shift"
    LAST_NAME = "last_name"
    FIRST_NAME = "first_name"
    FULL_NAME = "full_name"
    ADDRESS = "address"
    CITY = "city"
    POSTAL_CODE = "postal_code"
    NIR = "nir"
    IBAN = "iban"
    PHONE = "phone"
    EMAIL = "email"
    LABEL = "label"
    SQL = "sql"
    SUBSTITUTE = "substitute"
    TODO = "todo"


WORDS = {action.value: action for action in Action} | {
    "": Action.TODO,
    "garder": Action.KEEP,
    "vider": Action.EMPTY,
    "cle": Action.KEY,
    "decaler": Action.SHIFT,
    "nom": Action.LAST_NAME,
    "surname": Action.LAST_NAME,
    "prenom": Action.FIRST_NAME,
    "nom_complet": Action.FULL_NAME,
    "adresse": Action.ADDRESS,
    "ville": Action.CITY,
    "code_postal": Action.POSTAL_CODE,
    "telephone": Action.PHONE,
    "courriel": Action.EMAIL,
    "e_mail": Action.EMAIL,
    "libelle": Action.LABEL,
    "substituer": Action.SUBSTITUTE,
}
NAMES = (Action.LAST_NAME, Action.FIRST_NAME, Action.FULL_NAME)
# The values of these rules name or reach a person.
PERSONAL = (*NAMES, Action.NIR, Action.IBAN, Action.PHONE, Action.EMAIL)
# docker/backup/mask/french.py draws the values of these rules.
DRAWN = (*PERSONAL, Action.ADDRESS, Action.CITY, Action.POSTAL_CODE, Action.LABEL)
WITH_DOMAIN = (Action.KEY, Action.LABEL)
# The one style that a rule accepts as its argument.
STYLES = {
    **dict.fromkeys((*NAMES, Action.ADDRESS, Action.CITY), "upper"),
    Action.PHONE: "international",
}
# The values of `Column.kind` that a rule can replace.
KINDS: dict[Action, tuple[str, ...]] = {
    **dict.fromkeys(DRAWN, ("text",)),
    Action.NIR: ("text", "integer"),
    Action.POSTAL_CODE: ("text", "integer"),
    Action.KEY: ("text", "integer", "uuid", "binary"),
    Action.SHIFT: ("moment", "range"),
}
MIN_LENGTHS = {
    Action.POSTAL_CODE: 5,
    Action.PHONE: 10,
    Action.NIR: 13,
    Action.EMAIL: 16,
    Action.IBAN: 27,
}
# The value that empties a NOT NULL column, by type or by category.
EMPTY_VALUES = {
    **dict.fromkeys((STRING, "bytea", "tsvector", "xml"), "''"),
    **dict.fromkeys((ARRAY, "json", "jsonb"), "'{}'"),
}


@dataclass(frozen=True)
class Rule:
    """A rule; its ``argument`` is an expression, a domain, a person or a style.

    With ``intended``, the operator accepts what the comparison with the originals finds.
    """

    action: Action
    argument: str = ""
    intended: bool = False

    def mismatch(self, column: Column) -> str:
        """Say in French why this rule cannot apply to a column, or return ''."""
        if self.action is Action.EMPTY and not empty_value(column):
            return f"elle est NOT NULL, et le type {column.type} n'a pas de vide ; prenez sql"
        if self.action in KINDS and column.kind not in KINDS[self.action]:
            return f"{self.action} ne convient pas au type {column.type} ; prenez une autre règle"
        needed = MIN_LENGTHS.get(self.action, 0)
        if self.action is Action.PHONE and self.argument:
            needed = len("+33199000000")
        if column.length and column.length < needed:
            return f"{self.action} écrit {needed} caractères, trop pour {column.type} ; prenez key"
        return ""


UNDECIDED = Rule(Action.TODO)


def empty_value(column: Column) -> str:
    """Return the SQL that empties a column, or '' if nothing can."""
    if not column.required:
        return "NULL"
    return EMPTY_VALUES.get(column.base) or EMPTY_VALUES.get(column.category, "")
