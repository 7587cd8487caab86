"""Read from a database's catalog the tables whose rows a dump carries."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump.loader import CHUNKS
from citadelle.databases.dump.source import Source
from citadelle.model.parsing.quoting import identifier

# A schema and a table.
Name = tuple[str, str]
# These are values of pg_type.typcategory.
STRING, ARRAY = "S", "A"
# The families of types that rules can replace, besides strings.
KINDS = {
    **dict.fromkeys(("smallint", "integer", "bigint", "numeric"), "integer"),
    **dict.fromkeys(("date", "timestamp without time zone", "timestamp with time zone"), "moment"),
    **dict.fromkeys(("daterange", "tsrange", "tstzrange"), "range"),
    **dict.fromkeys(("datemultirange", "tsmultirange", "tstzmultirange"), "range"),
    "uuid": "uuid",
    "bytea": "binary",
}

# The keys and the constraints of a partition count as those of the table at the top of its tree.
# Of an extension's tables, pg_dump only writes those that it has declared as configuration.
# The planner cannot estimate the rows of a recursive query, and would otherwise compare each column
# with each type. Without nested loops, every join is a hash or a merge, whatever the statistics.
TABLES = """
SET quote_all_identifiers = off;
SET jit = off;
SET enable_nestloop = off;
WITH RECURSIVE types (oid, base, required, modifier) AS (
  SELECT oid, oid, false, -1 FROM pg_type WHERE typtype <> 'd'
  UNION ALL SELECT d.oid, base, required OR typnotnull, greatest(modifier, typtypmod)
  FROM types JOIN pg_type d ON typbasetype = types.oid
), columns AS MATERIALIZED (
  SELECT attrelid, json_agg(json_build_object('name', attname, 'number', attnum,
    'type', format_type(atttypid, atttypmod), 'base', format_type(own.base, -1),
    'category', b.typcategory, 'required', attnotnull OR own.required,
    'generated', attgenerated <> '',
    'element', CASE WHEN e.typcategory = 'S' THEN 'text' ELSE format_type(e.oid, -1) END,
    'length', CASE WHEN e.typname = 'int2' THEN 4 WHEN e.typname = 'int4' THEN 9
      WHEN e.typname IN ('varchar', 'bpchar', 'numeric') THEN substring(format_type(e.oid,
        greatest(atttypmod, own.modifier, element.modifier)) FROM '[0-9]+')::int END,
    'ignores_case', e.typname = 'citext'
      OR attcollation IN (SELECT oid FROM pg_collation WHERE NOT collisdeterministic))
    ORDER BY attnum) AS columns
  FROM pg_attribute JOIN types own ON own.oid = atttypid JOIN pg_type b ON b.oid = own.base
  JOIN types element ON element.oid
    = CASE WHEN b.typcategory = 'A' AND b.typelem <> 0 THEN b.typelem ELSE b.oid END
  JOIN pg_type e ON e.oid = element.base
  WHERE attnum > 0 AND NOT attisdropped
    AND attrelid IN (SELECT oid FROM pg_class WHERE relkind IN ('r', 'p') AND NOT relispartition)
  GROUP BY attrelid
), every_constraint (relid, name, kind, numbers) AS (
  SELECT conrelid, conname, 'check', conkey FROM pg_constraint
  WHERE contype = 'c' AND convalidated AND (conislocal OR pg_partition_root(conrelid) IS NULL)
  UNION ALL SELECT attrelid, conname, 'check', ARRAY[attnum]
  FROM pg_constraint JOIN pg_attribute ON atttypid = contypid
  WHERE contype = 'c' AND convalidated AND contypid <> 0 AND attislocal
  UNION ALL SELECT indrelid, relname, CASE WHEN indisprimary THEN 'primary' ELSE 'unique' END,
    (indkey::int2[])[0:indnkeyatts - 1] || ARRAY(SELECT refobjsubid::int2 FROM pg_depend
      WHERE (classid, objid, refobjid) = (i.tableoid, i.oid, indrelid) AND indexprs IS NOT NULL)
  FROM pg_index JOIN pg_class i ON i.oid = indexrelid
  WHERE (indisunique OR indisexclusion) AND NOT relispartition
  UNION ALL SELECT partrelid, '', 'partition', partattrs::int2[] FROM pg_partitioned_table
  WHERE partstrat <> 'h' AND partdefid = 0
), constraints (root, constraints) AS MATERIALIZED (
  SELECT coalesce(pg_partition_root(relid)::oid, relid), json_agg(json_build_array(name, kind,
    ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = relid AND attnum = ANY (numbers)
      ORDER BY attnum)) ORDER BY name)
  FROM every_constraint GROUP BY 1
), foreign_keys (root, foreign_keys) AS MATERIALIZED (
  SELECT coalesce(pg_partition_root(conrelid)::oid, conrelid), json_agg(json_build_array(conname,
    sources, coalesce(pg_partition_root(confrelid)::oid, confrelid)::bigint, targets)
    ORDER BY conkey, conname)
  FROM pg_constraint, LATERAL (SELECT array_agg(a.attname), array_agg(b.attname)
    FROM unnest(conkey, confkey) AS pair (here, there)
    JOIN pg_attribute a ON (a.attrelid, a.attnum) = (conrelid, here)
    JOIN pg_attribute b ON (b.attrelid, b.attnum) = (confrelid, there)) AS names (sources, targets)
  WHERE contype = 'f' AND conparentid = 0 GROUP BY 1)
SELECT json_build_object('oid', c.oid::bigint, 'name', ARRAY[nspname, relname],
  'root', coalesce(pg_partition_root(c.oid)::oid, 0)::bigint, 'columns', coalesce(columns, '[]'),
  'foreign_keys', coalesce(foreign_keys, '[]'), 'constraints', coalesce(constraints, '[]'),
  'parents', ARRAY(SELECT inhparent::bigint FROM pg_inherits WHERE inhrelid = c.oid))
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace LEFT JOIN columns ON attrelid = c.oid
LEFT JOIN constraints ON constraints.root = c.oid
LEFT JOIN foreign_keys ON foreign_keys.root = c.oid
WHERE relkind IN ('r', 'p') AND nspname !~ '^pg_' AND nspname <> 'information_schema'
  AND NOT EXISTS (SELECT FROM pg_depend JOIN pg_extension e ON e.oid = refobjid
    WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e') AND relkind = 'r'
      AND (extname = 'pg_cron' OR c.oid <> ALL (coalesce(extconfig, '{}'))))
ORDER BY nspname, relname;
"""


@dataclass(frozen=True)
class Column:
    """A column; ``base`` is its type without domain or length, of this pg_type ``category``."""

    name: str
    number: int
    type: str
    base: str
    category: str
    required: bool = False
    generated: bool = False
    # The base type of an array's elements, or else of the column; "text" stands for any string.
    element: str = ""
    # The number of characters or digits that always fit, if the type limits it.
    length: int | None = None
    ignores_case: bool = False

    @property
    def is_array(self) -> bool:
        """Whether a rule applies to each of its elements."""
        return self.category == ARRAY

    @property
    def kind(self) -> str:
        """The family of its type, or '' if only `empty` and `sql` can mask it."""
        return "text" if self.element == "text" else KINDS.get(self.element, "")


@dataclass(frozen=True)
class ForeignKey:
    """A foreign key; ``target`` is a table's OID. Those of several partitions compare equal."""

    name: str = field(compare=False)
    columns: tuple[str, ...]
    target: int
    target_columns: tuple[str, ...]


@dataclass(frozen=True)
class Constraint:
    """A constraint of this ``kind``: "primary", "unique" (or exclusion), "check" or "partition"."""

    name: str
    kind: str
    columns: tuple[str, ...]

    @property
    def is_unique(self) -> bool:
        """Whether it refuses two equal rows."""
        return self.kind in ("primary", "unique")


@dataclass(frozen=True)
class Table:
    """A table; ``root`` is the OID at the top of its partition tree, or 0.

    ``parents`` has the OIDs of the tables from which it inherits.
    """

    oid: int
    name: Name
    columns: tuple[Column, ...]
    root: int = 0
    foreign_keys: tuple[ForeignKey, ...] = ()
    constraints: tuple[Constraint, ...] = ()
    parents: tuple[int, ...] = ()

    @property
    def is_partition(self) -> bool:
        """Whether the rules of another table apply to its rows."""
        return self.root not in (0, self.oid)

    @property
    def dumped(self) -> list[Column]:
        """The columns that need a rule; a generated one is computed again from the others."""
        return [one for one in self.columns if not one.generated]

    @cached_property
    def column_names(self) -> frozenset[str]:
        """The names of all its columns."""
        return frozenset(one.name for one in self.columns)

    @cached_property
    def primary_key(self) -> tuple[str, ...]:
        """The columns of its primary key, if it has one."""
        return next((one.columns for one in self.constraints if one.kind == "primary"), ())

    def is_unique(self, column: str) -> bool:
        """Tell whether a column is a unique key by itself."""
        return (column,) in self._unique_keys

    def in_unique_key(self, column: str) -> bool:
        """Tell whether a column is part of a unique key or of an exclusion constraint."""
        return any(column in key for key in self._unique_keys)

    def in_foreign_key(self, column: str) -> bool:
        """Tell whether a column is part of a foreign key."""
        return column in self._referring_columns

    @cached_property
    def _unique_keys(self) -> set[tuple[str, ...]]:
        """The columns of each unique key, once, though each partition may declare it again."""
        return {one.columns for one in self.constraints if one.is_unique}

    @cached_property
    def _referring_columns(self) -> set[str]:
        return {column for key in self.foreign_keys for column in key.columns}


def shown(name: Name) -> str:
    """Return a table's name as a mask file spells it."""
    return ".".join(identifier(one) if re.search(r'[."]|^\s|\s$', one) else one for one in name)


def read(source: Source) -> list[Table]:
    """Return the tables of a database, sorted by name."""
    found = [_table(json.loads(line)) for line in source.ask(TABLES).split("\n") if line]
    if any(one.name[0] == CHUNKS and one.name[1].endswith("_chunk") for one in found):
        raise CitadelleError(
            f"« {source.database} » a des hypertables de TimescaleDB, qu'un masque ne sait pas "
            "réécrire (docs/recette.md)."
        )
    # A partition has the columns of its root, so the query does not repeat them.
    columns = {one.oid: one.columns for one in found}
    return [
        replace(one, columns=columns.get(one.root, ())) if one.is_partition else one
        for one in found
    ]


def _table(fields: dict[str, Any]) -> Table:
    foreign_keys = (
        ForeignKey(name, tuple(columns), target, tuple(target_columns))
        for name, columns, target, target_columns in fields["foreign_keys"]
    )
    return Table(
        fields["oid"],
        tuple(fields["name"]),
        tuple(Column(**column) for column in fields["columns"]),
        fields["root"],
        tuple(dict.fromkeys(foreign_keys)),
        tuple(Constraint(name, kind, tuple(names)) for name, kind, names in fields["constraints"]),
        tuple(fields["parents"]),
    )
