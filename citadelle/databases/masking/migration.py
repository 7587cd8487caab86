"""Correct what earlier releases wrote in a mask, which takes the catalog of its database."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from citadelle.databases.masking import joins, skeleton, suggestions
from citadelle.databases.masking.mask_file import Mask
from citadelle.databases.masking.persons import Persons
from citadelle.databases.masking.plan import Field, Plan
from citadelle.databases.masking.rules import Action, Rule
from citadelle.databases.masking.suggestions import by_name, matches
from citadelle.databases.masking.tables import Table

SHARED_DOMAIN = "commun"
# In the shared domain, a serial number would decode these columns.
QUANTITY = (
    "poids|weight|taille|height|age|imc|bmi|dose|duree|duration|montant|amount|prix|price|"
    "salaire|salary|quantite|quantity|score|total|solde"
)


def without_wrong_keeps(mask: Mask, tables: Sequence[Table]) -> Mask:
    """Withdraw each suggestion of `keep` that this release would not make."""
    lines = mask.text.split("\n")
    for index, drafted, rule in skeleton.drafted_lines(mask, tables):
        if drafted["rule"] == Action.KEEP and rule != Rule(Action.KEEP):
            lines[index] = drafted["start"]
    # Only comments change, so the entries stay as they are.
    return replace(mask, text="\n".join(lines))


def replacements(plan: Plan) -> dict[Field, Rule]:
    """Return the rule to write for each column that has `substitute`, so that its joins still work.

    `substitute` gave equal values one pseudonym in all columns. The catalog does not say which of
    them were joined, so all those that may be keys share one domain.
    """
    fields = [field for field in plan.remaining() if field.rule.action is Action.SUBSTITUTE]
    if not fields:
        return {}
    persons = suggestions.likely_persons(plan)
    guessed = joins.undeclared(plan)
    as_keys = _joinable_rules(plan, fields)
    rules = {}
    for field in fields:
        first = plan.group(field)[0]
        if field.column.kind == "moment":
            rules[field] = Rule(Action.SHIFT, _person(plan, persons, field))
        elif first in guessed and guessed[first].rule.action is Action.KEY:
            rules[field] = Rule(Action.KEY, guessed[first].name)
        else:
            rules[field] = _rule(first, as_keys)
    return rules


def _joinable_rules(plan: Plan, fields: Sequence[Field]) -> set[Action | None]:
    """Return the rules of unique columns, such as a NIR, that a text of any name may refer to."""
    unknown = {
        one.table.oid
        for one in fields
        if one.column.kind == "text" and not by_name(plan.group(one)[0])
    }
    unique = (one for one in fields if one.table.is_unique(one.column.name))
    return {by_name(one) for one in unique if not unknown <= {one.table.oid}}


def _rule(field: Field, as_keys: set[Action | None]) -> Rule:
    action, name = by_name(field), field.column.name
    if action and action is not Action.KEY and action not in as_keys:
        if action not in (Action.LABEL, Action.EMPTY):
            return Rule(action)
        if field.column.kind == "text":
            return Rule(Action.LABEL, SHARED_DOMAIN)
    is_key = field.table.in_unique_key(name) or matches("id|num|no|code|ref", name)
    if matches(QUANTITY, name) and not is_key:
        return Rule(Action.KEY)
    return Rule(Action.KEY, SHARED_DOMAIN)


def _person(plan: Plan, persons: Persons, field: Field) -> str:
    """Return what gives a date its offset: its person, or else something of its own row."""
    if len(plan.group(field)) > 1:  # both sides of a foreign key must move alike
        return field.column.name
    table = field.table
    dates = [column.name for column in table.columns if column.kind == "moment"]
    return persons.of(table) or next(iter(table.primary_key), dates[0])
