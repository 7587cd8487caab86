"""Check a mask against a database's tables, and describe the work for mask_rows.py. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.databases.comparison import listed
from citadelle.databases.masking.mask_file import Action, Entry, Mask, Rule
from citadelle.databases.masking.tables import Column, Table, shown
from citadelle.model.parsing.quoting import identifier

# These are values of pg_type.typcategory.
STRING, ARRAY = "S", "A"
# The methods of docker/backup/substitutes.py, for the types that are not strings.
SUBSTITUTES = {
    **dict.fromkeys(("smallint", "integer", "bigint", "numeric"), "integer"),
    **dict.fromkeys(("date", "timestamp without time zone", "timestamp with time zone"), "moment"),
    "uuid": "uuid",
    "bytea": "binary",
}
# The value that empties a NOT NULL column, by type or by category.
EMPTY = {
    **dict.fromkeys((STRING, "bytea", "tsvector", "xml"), "''"),
    **dict.fromkeys((ARRAY, "json", "jsonb"), "'{}'"),
}


@dataclass(frozen=True)
class Plan:
    """A mask, and the tables of the database that it is for."""

    mask: Mask
    database: str
    tables: Sequence[Table]

    def undecided(self) -> list[str]:
        """Return the columns that have no rule."""
        return [name for name, _, rule in self._rules() if rule.action is Action.TODO]

    def warnings(self) -> list[str]:
        """Name the rules that apply to nothing, such as those of a dropped column."""
        known = {table.name: {one.name for one in table.columns} for table in self.tables}
        unused = [shown(name) for name in self.mask.entries if name not in known]
        for name in known.keys() & self.mask.entries.keys():
            absent = self.mask.entries[name].columns.keys() - known[name]
            unused += [f"{shown(name)}.{column}" for column in absent]
        title = "Ces règles ne visent aucune table ou colonne de la base"
        return [f"{title} : {listed(unused)}."] if unused else []

    def problems(self) -> list[str]:
        """Return the rules that the catalog alone shows to be wrong."""
        return [*self._misplaced(), *self._mistyped(), *dict.fromkeys(self._broken_joins())]

    def require(self) -> None:
        """Raise CitadelleError unless every column has a rule that suits it."""
        problems = self.problems()
        if undecided := self.undecided():
            command = shlex.join(["invoke", "db.mask", self.database, "--to", str(self.mask.path)])
            problems += [
                f"Ces colonnes n'ont pas de règle : {listed(undecided)}.",
                f"« {command} » ajoute celles qui manquent ; remplacez ensuite chaque todo.",
            ]
        if problems:
            title = f"{self.mask.path} ne convient pas à « {self.database} » :"
            raise CitadelleError("\n".join([title, *problems, *self.warnings()]))

    def work(self) -> list[dict[str, Any]]:
        """Describe the tables that change; one without columns is emptied."""
        self.require()
        found = []
        for table in (one for one in self.tables if not one.is_partition):
            entry, sql = self._entry(table), ".".join(map(identifier, table.name))
            emptied = entry.whole.action is Action.EMPTY
            rules = [] if emptied else [(one, entry.rule(one.name)) for one in table.dumped]
            if emptied or any(rule.action is not Action.KEEP for _, rule in rules):
                found.append(
                    {
                        "oid": table.oid,
                        "name": shown(table.name),
                        "sql": sql,
                        # A table that inherits from this one has rules of its own.
                        "rows": sql if table.root else f"ONLY {sql}",
                        "columns": [_column(*pair) for pair in rules],
                    }
                )
        return found

    def _entry(self, table: Table) -> Entry:
        return self.mask.entries.get(table.name, Entry())

    def _rules(self) -> Iterator[tuple[str, Column, Rule]]:
        """Yield the name, the description and the rule of each column whose rows remain."""
        for table in (one for one in self.tables if not one.is_partition):
            if (entry := self._entry(table)).whole.action is not Action.EMPTY:
                for one in table.dumped:
                    yield f"{shown(table.name)}.{one.name}", one, entry.rule(one.name)

    def _misplaced(self) -> Iterator[str]:
        for table in (one for one in self.tables if one.name in self.mask.entries):
            name, rules = shown(table.name), self._entry(table).columns
            if table.is_partition:
                yield f"{name} est une partition : seule sa table partitionnée prend des règles."
            for one in table.columns:
                if one.generated and one.name in rules and rules[one.name].action != Action.KEEP:
                    yield f"{name}.{one.name} est générée : masquez les colonnes dont elle dépend."

    def _mistyped(self) -> Iterator[str]:
        for name, one, rule in self._rules():
            if rule.action is Action.SUBSTITUTE and not _substitute(one):
                yield f"{name} : le type {one.type} n'a pas de substitut ; prenez empty ou sql."
            if rule.action is Action.EMPTY and not _empty(one):
                yield f"{name} est NOT NULL, et le type {one.type} n'a pas de vide : prenez sql."

    def _broken_joins(self) -> Iterator[str]:
        """Find keys substituted on one side only, which may stay valid and join the wrong rows."""
        by_oid = {table.oid: table for table in self.tables}
        for table in self.tables:
            for here, oid, there in table.references:
                ends = [(by_oid[table.root or table.oid], here), (by_oid.get(oid), there)]
                actions = {
                    self._entry(one).rule(column).action: f"{shown(one.name)}.{column}"
                    for one, column in ends
                    if one
                }
                if actions.keys() == {Action.KEEP, Action.SUBSTITUTE}:
                    yield (
                        f"Une clé étrangère lie {actions[Action.KEEP]} (keep) et "
                        f"{actions[Action.SUBSTITUTE]} (substitute) : donnez-leur la même règle."
                    )


def _substitute(column: Column) -> str:
    return "text" if column.category == STRING else SUBSTITUTES.get(column.base, "")


def _empty(column: Column) -> str:
    return EMPTY.get(column.base, EMPTY.get(column.category, "")) if column.required else "NULL"


def _column(column: Column, rule: Rule) -> dict[str, Any]:
    values = {
        Action.EMPTY: _empty(column),
        # A cast to varchar(n) would truncate in silence. COALESCE refuses a function that returns
        # a set, which would change the number of rows.
        Action.SQL: f"COALESCE(CAST(({rule.sql}\n) AS {column.base}))",
    }
    return {
        "name": column.name,
        "number": column.number,
        "sql": identifier(column.name),
        "value": values.get(rule.action, identifier(column.name)),
        "custom": rule.action is Action.SQL,
        "substitute": _substitute(column) if rule.action is Action.SUBSTITUTE else "",
        "renumbered": rule.action is not Action.KEEP and _substitute(column) == "integer",
    }
