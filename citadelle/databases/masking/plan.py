"""Match a mask with a database's tables: each column's rule, and the columns that go together."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from citadelle.databases.masking.mask_file import Entry, Mask
from citadelle.databases.masking.rules import WITH_DOMAIN, Action, Rule
from citadelle.databases.masking.tables import Column, ForeignKey, Table, shown


@dataclass(frozen=True, eq=False)
class Field:
    """A column of a table, with its rule."""

    table: Table
    column: Column
    rule: Rule

    @cached_property
    def name(self) -> str:
        """The column's name, after those of its schema and its table."""
        return f"{shown(self.table.name)}.{self.column.name}"

    @property
    def expression(self) -> str:
        """The SQL that the operator has written in the rule, if any."""
        action, argument = self.rule.action, self.rule.argument
        if action is Action.SQL:
            return argument
        if action is Action.SHIFT and argument not in self.table.column_names:
            return argument
        return ""


# A column, and the one from which it takes its values.
Link = tuple[Field, Field]
NO_ENTRY = Entry()


@dataclass(frozen=True)
class Plan:
    """A mask, and the tables of the database that it is for."""

    mask: Mask
    database: str
    tables: Sequence[Table]

    @cached_property
    def roots(self) -> dict[int, Table]:
        """The tables that take rules, which partitions do not, by OID."""
        return {table.oid: table for table in self.tables if not table.is_partition}

    @cached_property
    def fields(self) -> dict[tuple[int, str], Field]:
        """The columns that take a rule, by their table's OID and their name."""
        return {
            (table.oid, column.name): Field(table, column, self.entry(table).rule(column.name))
            for table in self.roots.values()
            for column in table.dumped
        }

    @cached_property
    def persons(self) -> Table | None:
        """The table of persons that the mask names, if it exists and has a one-column key."""
        names = (self.mask.persons, f"public.{self.mask.persons}")
        named = (table for table in self.roots.values() if shown(table.name) in names)
        return next((table for table in named if len(table.primary_key) == 1), None)

    def entry(self, table: Table) -> Entry:
        """Return what the mask says of a table."""
        return self.mask.entries.get(table.name, NO_ENTRY)

    def is_emptied(self, table: Table) -> bool:
        """Tell whether a table loses all its rows."""
        return self.entry(table).whole.action is Action.EMPTY

    def fields_of(self, table: Table, names: Iterable[str] | None = None) -> list[Field]:
        """Return the columns of a table, or the named ones, except those that are generated."""
        if names is None:
            names = (column.name for column in table.dumped)
        return [self.fields[table.oid, name] for name in names if (table.oid, name) in self.fields]

    def remaining(self) -> list[Field]:
        """Return the columns of the tables that keep their rows."""
        return [field for field in self.fields.values() if not self.is_emptied(field.table)]

    def undecided(self) -> list[str]:
        """Return the columns that have no rule."""
        return [field.name for field in self.remaining() if field.rule.action is Action.TODO]

    def foreign_keys(self) -> Iterator[tuple[Table, ForeignKey, list[Link]]]:
        """Yield each foreign key of a table that keeps its rows, with its pairs of columns."""
        for table in (table for table in self.roots.values() if not self.is_emptied(table)):
            for key in table.foreign_keys:
                pairs = [
                    (self.fields.get((table.oid, here)), self.fields.get((key.target, there)))
                    for here, there in zip(key.columns, key.target_columns, strict=True)
                ]
                yield table, key, [(child, parent) for child, parent in pairs if child and parent]

    def named_column(self, field: Field) -> Field | None:
        """Return the column that a rule such as {key: patients.id} names."""
        if field.rule.action not in WITH_DOMAIN:
            return None
        name = field.rule.argument
        return self._by_name.get(name) or self._by_name.get(f"public.{name}")

    def group(self, field: Field) -> list[Field]:
        """Return the columns that are tied to this one; the first is the one that they refer to."""
        return self._groups[field]

    def named_domains(self, field: Field) -> set[str]:
        """Return the names that the mask gives to a column's domain; only one is allowed."""
        return self._named_domains.get(self.group(field)[0], set())

    def in_any_schema(self, table: str, column: str) -> list[Field]:
        """Return the columns of this name in the tables of this name."""
        return self._by_bare_names.get((table, column), [])

    def length(self, field: Field) -> int | None:
        """Return the length that fits all the tied columns that have this one's rule, if any."""
        return self._lengths.get((self.group(field)[0], field.rule.action))

    def domain(self, field: Field) -> str:
        """Return a column's domain, which a new table that refers to it does not change."""
        return min(self.named_domains(field), default=self.group(field)[0].name)

    @cached_property
    def _named_domains(self) -> dict[Field, set[str]]:
        """The names of each group's domain, by the group's first column."""
        names = defaultdict(set)
        for one in self.fields.values():
            if one.rule.argument and one.rule.action in WITH_DOMAIN and not self.named_column(one):
                names[self.group(one)[0]].add(one.rule.argument)
        return names

    @cached_property
    def _lengths(self) -> dict[tuple[Field, Action], int]:
        """The shortest length of each rule's columns, by their group's first column."""
        lengths: dict[tuple[Field, Action], int] = {}
        for one in self.fields.values():
            if length := one.column.length:
                key = self.group(one)[0], one.rule.action
                lengths[key] = min(length, lengths.get(key, length))
        return lengths

    @cached_property
    def _by_bare_names(self) -> dict[tuple[str, str], list[Field]]:
        fields = defaultdict(list)
        for one in self.fields.values():
            fields[one.table.name[1], one.column.name].append(one)
        return fields

    @cached_property
    def _by_name(self) -> dict[str, Field]:
        return {field.name: field for field in self.fields.values()}

    @cached_property
    def _groups(self) -> dict[Field, list[Field]]:
        links = [(child, parent) for child, parent in self._links() if child is not parent]
        children = {child for child, _ in links}
        groups = {field: [field] for field in self.fields.values()}
        for child, parent in links:
            if groups[child] is not groups[parent]:
                smaller, larger = sorted((groups[child], groups[parent]), key=len)
                larger.extend(smaller)
                groups.update(dict.fromkeys(smaller, larger))
        for group in [group for field, group in groups.items() if group[0] is field]:
            group.sort(key=lambda field: (field in children, field.name))
        return groups

    def _links(self) -> Iterator[Link]:
        """Yield the ties that foreign keys, inheritance and the mask itself make."""
        for _, _, links in self.foreign_keys():
            yield from links
        for field in self.fields.values():
            if named := self.named_column(field):
                yield field, named
            for oid in field.table.parents:
                if inherited := self.fields.get((oid, field.column.name)):
                    yield field, inherited
