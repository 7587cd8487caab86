"""Describe a plan for the program that applies it; docker/backup/mask/work.py has the fields."""

from __future__ import annotations

from typing import Literal, TypedDict

from citadelle.databases.masking import checks, expressions, suggestions
from citadelle.databases.masking.persons import Persons
from citadelle.databases.masking.plan import Field, Link, Plan
from citadelle.databases.masking.rules import DRAWN, PERSONAL, STYLES, Action, empty_value
from citadelle.databases.masking.tables import ForeignKey, Table, shown
from citadelle.model.parsing.quoting import identifier

# In a database of another encoding, French values lose their accents.
FRENCH_ENCODINGS = ("UTF8", "LATIN1", "LATIN9", "WIN1252")


class ColumnWork(TypedDict):
    """A column and its rule."""

    name: str
    number: int
    sql: str
    base: str
    kind: str
    is_array: bool
    rule: Action
    value: str
    person: str
    expression: str
    selected: list[str]
    reads: list[str]
    domain: str
    length: int | None
    styles: list[str]
    ignore_case: bool
    must_be_unique: bool
    secret: bool
    personal: bool
    identifying: bool
    intended: bool
    is_unique: bool
    has_foreign_key: bool
    likely_key: str


class TableWork(TypedDict):
    """A table, and what is done to its rows."""

    oid: int
    name: str
    sql: str
    rows: str
    order: str
    action: Literal["keep", "empty", "rewrite"]
    columns: list[ColumnWork]
    person: str


class ForeignKeyWork(TypedDict):
    """A foreign key to compare, between two tables that are given by OID."""

    name: str
    columns: tuple[str, ...]
    target: int
    target_columns: tuple[str, ...]
    table: int


class Work(TypedDict):
    """The part of the program's input that derives from the plan."""

    tables: list[TableWork]
    foreign_keys: list[ForeignKeyWork]


def describe(plan: Plan, encoding: str) -> Work:
    """Return the tables, and the foreign keys to compare; raise CitadelleError for a wrong mask."""
    checks.require(plan)
    persons = suggestions.likely_persons(plan)
    return {
        "tables": [_table(plan, table, encoding, persons) for table in plan.roots.values()],
        "foreign_keys": [
            _foreign_key(table, key)
            for table, key, links in plan.foreign_keys()
            if len(links) == len(key.columns) and _may_lead_elsewhere(plan, links)
        ],
    }


def _foreign_key(table: Table, key: ForeignKey) -> ForeignKeyWork:
    return {
        "name": key.name,
        "columns": key.columns,
        "target": key.target,
        "target_columns": key.target_columns,
        "table": table.oid,
    }


def _may_lead_elsewhere(plan: Plan, links: list[Link]) -> bool:
    """Tell whether a key's rules depend on the row. The others depend on the value alone."""
    if any(child.rule.intended or plan.is_emptied(parent.table) for child, parent in links):
        return False
    return any(field.rule.action in (Action.SQL, Action.SHIFT) for link in links for field in link)


def _table(plan: Plan, table: Table, encoding: str, persons: Persons) -> TableWork:
    fields = plan.fields_of(table)
    sql = ".".join(map(identifier, table.name))
    action: Literal["keep", "empty", "rewrite"]
    if plan.is_emptied(table):
        action = "empty"
    elif all(field.rule.action is Action.KEEP for field in fields):
        action = "keep"
    else:
        action = "rewrite"
    return {
        "oid": table.oid,
        "name": shown(table.name),
        "sql": sql,
        # A table that inherits from this one has rules of its own.
        "rows": sql if table.root else f"ONLY {sql}",
        "order": ", ".join(map(identifier, table.primary_key)) or "tableoid, ctid",
        "action": action,
        "columns": [_column(plan, field, encoding, persons) for field in fields],
        "person": _person_of_row(table, persons),
    }


def _person_of_row(table: Table, persons: Persons) -> str:
    has_dates = any(column.kind in ("moment", "range") for column in table.columns)
    person = persons.of(table) if has_dates else ""
    if not person:
        return ""
    return identifier(person) if person in table.column_names else f"({person})"


def _column(plan: Plan, field: Field, encoding: str, persons: Persons) -> ColumnWork:
    column, rule, group = field.column, field.rule, plan.group(field)
    styles = [rule.argument] if rule.action in STYLES and rule.argument else []
    if encoding not in FRENCH_ENCODINGS:
        styles.append("ascii")
    is_unique = field.table.in_unique_key(column.name) and not column.is_array
    # The dump has the values of a foreign key anyway if it keeps those of the key.
    refers_to_kept = field.table.in_foreign_key(column.name) and group[0].rule.action is Action.KEEP
    secret = rule.action is not Action.KEEP and not refers_to_kept
    likely_key = persons.guessed_joins.get(field)
    return {
        "name": column.name,
        "number": column.number,
        "sql": identifier(column.name),
        "base": column.base,
        "kind": column.kind,
        "is_array": column.is_array,
        "rule": rule.action,
        "value": _value(field),
        "person": _person(field) if rule.action is Action.SHIFT else "",
        "expression": field.expression,
        "selected": _selected(plan, field) if rule.action is Action.SQL else [],
        "reads": _reads(field) if rule.action is Action.SQL else [],
        "domain": plan.domain(field),
        "length": plan.length(field),
        "styles": styles,
        "ignore_case": group[0].column.ignores_case,
        "must_be_unique": rule.action in DRAWN and is_unique,
        "secret": secret,
        "personal": secret and _is_personal(field),
        "identifying": secret and (_is_personal(field) or _is_key(field)),
        "intended": rule.intended,
        "is_unique": field.table.is_unique(column.name),
        "has_foreign_key": field.table.in_foreign_key(column.name),
        "likely_key": likely_key.name if likely_key else "",
    }


def _selected(plan: Plan, field: Field) -> list[str]:
    pairs = expressions.selected(field.expression)
    return sorted(one.name for pair in pairs for one in plan.in_any_schema(*pair))


def _reads(field: Field) -> list[str]:
    return sorted(expressions.used_names(field.expression, field.table.name[1]))


def _is_key(field: Field) -> bool:
    if Action.KEY in (field.rule.action, suggestions.by_name(field)):
        return True
    return field.column.kind != "moment" and field.table.is_unique(field.column.name)


def _is_personal(field: Field) -> bool:
    return field.rule.action in PERSONAL or suggestions.by_name(field) in PERSONAL


def _value(field: Field) -> str:
    column, action = field.column, field.rule.action
    if action is Action.EMPTY:
        return empty_value(column)
    if action is Action.SQL:
        # A cast to varchar(n) would truncate in silence. COALESCE refuses a function that returns
        # a set, which would change the number of rows.
        return f"COALESCE(CAST(({field.expression}\n) AS {column.base}))"
    if column.base in ("bpchar", "bpchar[]") and action in (Action.KEY, *DRAWN):
        # The cast removes the padding of char(n).
        return f"{identifier(column.name)}::{column.base.replace('bpchar', 'text')}"
    return identifier(column.name)


def _person(field: Field) -> str:
    if field.expression:
        return f"COALESCE(({field.expression}\n))"
    return identifier(field.rule.argument) if field.rule.argument else "NULL"
