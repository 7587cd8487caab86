"""Read from a database's catalog the tables whose rows a dump carries."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump.loader import CHUNKS
from citadelle.databases.dump.source import Source
from citadelle.model.parsing.quoting import identifier

# A schema and a table.
Name = tuple[str, str]

# Of an extension's tables, pg_dump only writes those that it has declared as configuration.
TABLES = """
SET quote_all_identifiers = off;
WITH RECURSIVE types (oid, base, required) AS (
  SELECT oid, oid, false FROM pg_type WHERE typtype <> 'd'
  UNION ALL SELECT d.oid, base, required OR typnotnull
  FROM types JOIN pg_type d ON typbasetype = types.oid
), columns AS (
  SELECT attrelid, json_agg(json_build_object('name', attname, 'number', attnum,
    'type', format_type(atttypid, atttypmod), 'base', format_type(base, -1),
    'category', typcategory, 'required', attnotnull OR required, 'generated', attgenerated <> '')
    ORDER BY attnum) AS columns
  FROM pg_attribute JOIN types ON types.oid = atttypid JOIN pg_type b ON b.oid = base
  WHERE attnum > 0 AND NOT attisdropped GROUP BY attrelid)
SELECT coalesce(json_agg(json_build_object('oid', c.oid::bigint, 'name', ARRAY[nspname, relname],
  'root', coalesce(pg_partition_root(c.oid)::oid, 0)::bigint, 'columns', coalesce(columns, '[]'),
  'references', ARRAY(SELECT json_build_array(a.attname,
      coalesce(pg_partition_root(confrelid)::oid, confrelid)::bigint, b.attname)
    FROM pg_constraint CROSS JOIN unnest(conkey, confkey) AS pair (here, there)
    JOIN pg_attribute a ON (a.attrelid, a.attnum) = (conrelid, here)
    JOIN pg_attribute b ON (b.attrelid, b.attnum) = (confrelid, there)
    WHERE conrelid = c.oid AND contype = 'f' AND conparentid = 0))
  ORDER BY nspname, relname), '[]')
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace LEFT JOIN columns ON attrelid = c.oid
WHERE relkind IN ('r', 'p') AND nspname !~ '^pg_' AND nspname <> 'information_schema'
  AND NOT EXISTS (SELECT FROM pg_depend JOIN pg_extension e ON e.oid = refobjid
    WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e') AND relkind = 'r'
      AND (extname = 'pg_cron' OR c.oid <> ALL (coalesce(extconfig, '{}'))));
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


@dataclass(frozen=True)
class Table:
    """A table; ``root`` is the OID at the top of its partition tree, or 0.

    Each of the ``references`` is a column of a foreign key, then its target's table and column.
    """

    oid: int
    name: Name
    columns: tuple[Column, ...]
    root: int = 0
    references: tuple[tuple[str, int, str], ...] = ()

    @property
    def is_partition(self) -> bool:
        """Whether the rules of another table apply to its rows."""
        return self.root not in (0, self.oid)

    @property
    def dumped(self) -> list[Column]:
        """The columns that need a rule; a generated one is computed again from the others."""
        return [one for one in self.columns if not one.generated]


def shown(name: Name) -> str:
    """Return a table's name as a mask file spells it."""
    return ".".join(identifier(one) if re.search(r'[."]|^\s|\s$', one) else one for one in name)


def read(source: Source) -> list[Table]:
    """Return the tables of a database, sorted by name."""
    found = [
        Table(
            one["oid"],
            tuple(one["name"]),
            tuple(Column(**column) for column in one["columns"]),
            one["root"],
            tuple(map(tuple, one["references"])),
        )
        for one in json.loads(source.ask(TABLES))
    ]
    if any(one.name[0] == CHUNKS and one.name[1].endswith("_chunk") for one in found):
        raise CitadelleError(
            f"« {source.database} » a des hypertables de TimescaleDB, qu'un masque ne sait pas "
            "réécrire (docs/recette.md)."
        )
    return found
