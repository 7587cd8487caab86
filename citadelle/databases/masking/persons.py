"""Find the person whom each row is about, by following foreign keys to the table of persons."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from citadelle.databases.masking.plan import Field, Plan
from citadelle.databases.masking.tables import ForeignKey, Table
from citadelle.model.parsing.quoting import identifier


@dataclass(frozen=True)
class Route:
    """The first foreign key to follow, if any, and the last table's column for the person."""

    key: ForeignKey | None
    column: str


@dataclass(frozen=True)
class Persons:
    """The tables of persons, each with a one-column primary key, and joins that no key declares."""

    plan: Plan
    tables: Sequence[Table]
    guessed_joins: Mapping[Field, Field] = field(default_factory=dict)

    def concerns(self, table: Table) -> bool:
        """Tell whether a table's rows lead to one person or more."""
        return table.oid in self._routes

    def of(self, table: Table) -> str:
        """Return the column or the query that gives a row's person; "" unless there is just one."""
        route = self._routes.get(table.oid)
        if route is None:
            return ""
        return self._query(table, route) if route.key else route.column

    @cached_property
    def _routes(self) -> dict[int, Route | None]:
        """The shortest route from each table, by OID; it is None if there are several."""
        routes: dict[int, Route | None] = {}
        reached = {oid: self._direct(table) for oid, table in self.plan.roots.items()}
        reached = {oid: found for oid, found in reached.items() if found}
        referring = defaultdict(set)
        for table in self.plan.roots.values():
            for key in table.foreign_keys:
                referring[key.target].add(table.oid)
        while reached:
            for oid, found in reached.items():
                routes[oid] = found[0] if len(found) == 1 else None
            children = {child for oid in reached for child in referring[oid] if child not in routes}
            reached = {oid: self._through_parents(self.plan.roots[oid], routes) for oid in children}
        return routes

    def _direct(self, table: Table) -> list[Route | None]:
        if table.oid in self._oids:
            return [Route(None, table.primary_key[0])]
        return [
            Route(None, one.column.name)
            for one in self.plan.fields_of(table)
            if not one.column.is_array and {one, self.guessed_joins.get(one)} & self._identifiers
        ]

    @cached_property
    def _oids(self) -> set[int]:
        return {table.oid for table in self.tables}

    @cached_property
    def _inherited(self) -> set[int]:
        return {oid for table in self.plan.roots.values() for oid in table.parents}

    @cached_property
    def _identifiers(self) -> set[Field]:
        """The persons' primary keys, and the columns that a key or the mask ties to them."""
        keys = [
            one for table in self.tables for one in self.plan.fields_of(table, table.primary_key)
        ]
        firsts = {self.plan.group(key)[0] for key in keys}
        return {one for first in firsts for one in self.plan.group(first)}

    def _through_parents(
        self, table: Table, routes: Mapping[int, Route | None]
    ) -> list[Route | None]:
        keys = [key for key in table.foreign_keys if key.target in routes]
        # A key that cannot be NULL gives every row its person.
        required = {column.name for column in table.columns if column.required}
        keys = [key for key in keys if required.issuperset(key.columns)] or keys
        found: list[Route | None] = []
        for key in keys:
            rest = routes[key.target]
            found.append(Route(key, rest.column) if rest else None)
        return found

    def _keys(self, route: Route | None) -> Iterator[ForeignKey]:
        while route and route.key:
            yield route.key
            route = self._routes[route.key.target]

    def _query(self, table: Table, route: Route) -> str:
        stem = "autre" if table.name[1].startswith("lien") else "lien"
        previous = identifier(table.name[1])
        sources, conditions = [], []
        for number, key in enumerate(self._keys(route), 1):
            alias = stem if number == 1 else f"{stem}{number}"
            sources.append(f"{self._rows_of(self.plan.roots[key.target])} {alias}")
            for here, there in zip(key.columns, key.target_columns, strict=True):
                conditions.append(f"{alias}.{identifier(there)} = {previous}.{identifier(here)}")
            previous = alias
        return (
            f"SELECT {previous}.{identifier(route.column)} "  # noqa: S608  # the names are quoted
            f"FROM {', '.join(sources)} WHERE {' AND '.join(conditions)}"
        )

    def _rows_of(self, table: Table) -> str:
        """Name a table without those that inherit from it, in which its key is not unique."""
        name = ".".join(map(identifier, table.name))
        return f"ONLY {name}" if table.oid in self._inherited else name
