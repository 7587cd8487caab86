"""The work that citadelle/databases/masking/work.py describes. Its SQL comes already quoted."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, eq=False)
class Column:
    """A column and its rule."""

    name: str
    number: int
    sql: str
    # The type, without domain or length.
    base: str
    # "text", "integer", "uuid", "binary", "moment", "range" or "", for it or for its elements.
    kind: str
    is_array: bool
    rule: str
    # The expression that is read: the new value, or the original for a rule that Python computes.
    value: str
    # For `shift`, the expression that names the person.
    person: str
    # The operator's own SQL, if the rule has any.
    expression: str
    # The full names of the columns that this SQL may be a plain subquery on.
    selected: list[str]
    # The columns of its own row whose values an `sql` rule uses.
    reads: list[str]
    # Columns that foreign keys tie together have one domain, one length and the same styles.
    domain: str
    length: int | None
    styles: list[str]
    ignore_case: bool
    # The rule could give one value to two originals, which a constraint forbids.
    must_be_unique: bool
    # The originals must not reach the dump.
    secret: bool
    # The originals name or reach a person, so they are searched in the kept columns.
    personal: bool
    # The originals are personal or are keys, so no rule should derive its result from them.
    identifying: bool
    # The operator accepts what the comparison finds in this column.
    intended: bool
    # The column is a unique key by itself, or part of a foreign key.
    is_unique: bool
    has_foreign_key: bool
    # The full name of the key to which its name seems to refer, if any.
    likely_key: str


@dataclass(frozen=True)
class Table:
    """A table, whose ``action`` is "keep", "empty" or "rewrite".

    ``rows`` names it in a FROM clause, and ``order`` puts its oldest rows first.
    """

    oid: int
    name: str
    sql: str
    rows: str
    order: str
    action: str
    columns: list[Column]
    # The expression that gives the person whom a row is about, or "".
    person: str

    @classmethod
    def of(cls, fields: dict[str, Any]) -> Table:
        """Return the table that a JSON object describes."""
        columns = [Column(**column) for column in fields["columns"]]
        return cls(**{**fields, "columns": columns})

    def column(self, name: str) -> Column:
        """Return a column by its name."""
        return next(column for column in self.columns if column.name == name)

    def select(self, expressions: list[str]) -> str:
        """Return the query that reads these expressions in every row."""
        return f"SELECT {', '.join(expressions)} FROM {self.rows}"  # noqa: S608  # already quoted


@dataclass(frozen=True)
class ForeignKey:
    """A foreign key between two tables, which are given by OID."""

    name: str
    table: int
    columns: list[str]
    target: int
    target_columns: list[str]
