"""Replace the rows of the copy with the masked ones, and name every constraint that they break."""

from __future__ import annotations

import select
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import psycopg
from backup.archives.sealed_dump import BLOCK_BYTES
from backup.mask.read import copy_options
from backup.mask.report import Report, copied_column, explained
from backup.mask.work import Column, Table
from psycopg import Connection

# The application's functions may rely on a search path that only its own role has.
SEARCH_PATH = """
RESET search_path;
SELECT pg_catalog.set_config('search_path', concat_ws(',',
  nullif(current_setting('search_path'), ''),
  string_agg(quote_ident(nspname), ',' ORDER BY nspname)), false)
FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'
"""
NO_PATH = "SET search_path = ''"
REWRITTEN = """
SELECT unnest($1::oid[]) UNION SELECT relid FROM unnest($1::oid[]) AS root, pg_partition_tree(root)
"""
SIZE = f"SELECT coalesce(sum(pg_table_size(oid)), 0)::bigint FROM ({REWRITTEN}) AS rewritten (oid)"  # noqa: S608  # constants
# Foreign keys are added back after the rows, which validates them. So are NOT VALID constraints,
# which the original rows may already violate. PostgreSQL searches a constant array by hash,
# whereas it would scan the rows of a subquery for each constraint.
CONSTRAINTS = """
SELECT name, ARRAY[coalesce(pg_partition_root(conrelid)::oid, conrelid),
    coalesce(pg_partition_root(confrelid)::oid, confrelid)],
  format('ALTER %s %s DROP CONSTRAINT %I', kind, name, conname),
  format('ALTER %s %s ADD CONSTRAINT %I %s', kind, name, conname, pg_get_constraintdef(oid)),
  format('COMMENT ON CONSTRAINT %I ON %s %s IS %L', conname, nullif(kind, 'TABLE'), name,
    obj_description(oid, 'pg_constraint'))
FROM pg_constraint, LATERAL (SELECT 'TABLE', conrelid::regclass::text WHERE conrelid <> 0
  UNION ALL SELECT 'DOMAIN', contypid::regtype::text WHERE conrelid = 0) AS holder (kind, name)
WHERE conparentid = 0 AND coninhcount = 0
  AND conrelid NOT IN (SELECT ftrelid FROM pg_foreign_table) AND (NOT convalidated
    OR contype = 'f' AND (conrelid = ANY ($1::oid[]) OR confrelid = ANY ($1::oid[])))
"""
# Each row is a column's name or '', and a statement that tries one constraint on pg_temp.masked.
TRIALS = """
SELECT attname::text, format(
    'CREATE TEMP TABLE trial (%1$I %2$s %3$s); INSERT INTO trial SELECT %1$I FROM pg_temp.masked',
    attname, format_type(atttypid, atttypmod), CASE WHEN attnotnull THEN 'NOT NULL' END)
  FROM pg_attribute WHERE attrelid = $1::oid AND attnum > 0 AND NOT attisdropped
UNION ALL SELECT '', format('ALTER TABLE pg_temp.masked ADD CONSTRAINT %I %s',
    conname, pg_get_constraintdef(oid))
  FROM pg_constraint WHERE conrelid = $1::oid AND contype IN ('c', 'x')
UNION ALL SELECT '', format('CREATE UNIQUE INDEX %I ON pg_temp.masked %s',
    relname, substring(pg_get_indexdef(indexrelid) FROM ' USING btree .*'))
  FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = $1::oid AND indisunique
"""
# The sequences that give a column its values: by ownership, identity or default.
SEQUENCES = """
SELECT seqrelid, seqincrement, CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END,
  coalesce(pg_sequence_last_value(seqrelid), seqstart)
FROM pg_sequence WHERE seqrelid IN (
  SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass
    AND (refclassid, refobjid, refobjsubid) = (classid, $1::oid, $2)
  UNION SELECT refobjid FROM pg_depend
  JOIN pg_attrdef d ON (d.tableoid, d.oid) = (classid, objid)
  WHERE (refclassid, adrelid, adnum) = ('pg_class'::regclass, $1::oid, $2))
"""
# The materialized views that a load refreshes, each after those that it reads.
MATERIALIZED_VIEWS = """
WITH RECURSIVE reads (view, source) AS (
  SELECT oid, oid FROM pg_class WHERE relkind = 'm' AND relispopulated
  UNION SELECT view, refobjid FROM reads JOIN pg_rewrite r ON ev_class = source
  JOIN pg_depend ON (classid, objid, refclassid) = (r.tableoid, r.oid, 'pg_class'::regclass))
SELECT view::regclass::text FROM reads JOIN pg_class ON oid = source
GROUP BY view HAVING bool_and(relispopulated) ORDER BY count(*), 1
"""
# These classes of SQLSTATE come from the rows: cardinality, data, constraints and RAISE.
ROW_ERRORS = ("21", "22", "23", "P0")
# The operator is warned if the mask leaves a sequence fewer values than this.
FEW_VALUES = 1000


@dataclass
class Writer:
    """The superuser's session, that of the masking role, and the folder of the masked rows."""

    admin: Connection
    session: Connection
    report: Report
    folder: Path

    def replace(self, tables: Sequence[Table], unread: set[int]) -> None:
        """Rewrite or empty tables; ``unread`` has the OIDs of those whose rules have failed."""
        session, failed = self.session, set(unread)
        session.execute(NO_PATH)
        rewritten = session.execute(REWRITTEN, [[table.oid for table in tables]]).fetchall()
        constraints = session.execute(CONSTRAINTS, [[oid for (oid,) in rewritten]]).fetchall()
        for _, _, drop, _, _ in self.report.each("retrait des clés étrangères", constraints):
            session.execute(drop)
        session.execute(SEARCH_PATH)
        for table in self.report.each("écriture des tables", tables):
            if not self._replace_rows(table):
                failed.add(table.oid)
        session.execute(NO_PATH)
        for name, oids, _, add, comment in self.report.each("clés étrangères", constraints):
            # A foreign key to a table that has failed would only repeat that failure.
            if failed.isdisjoint(oids):
                self.report.progress(f"clés étrangères de {name}")
                with self.report.collecting(name):
                    session.execute(f"{add}; {comment}")

    def refresh_views(self) -> None:
        """Compute the materialized views from the masked rows, as the load of the dump will."""
        for (name,) in self.session.execute(MATERIALIZED_VIEWS).fetchall():
            self.report.progress(f"vue matérialisée {name}")
            try:
                self.session.execute(f"REFRESH MATERIALIZED VIEW {name}")
            except psycopg.Error as error:
                cause = explained(f"Vue matérialisée {name}", error)
                if (error.sqlstate or "").startswith(ROW_ERRORS):
                    self.report.problems.append(
                        f"{cause} Le dump ne se chargerait pas : changez la règle des colonnes "
                        "qu'elle lit ; key garde leurs valeurs distinctes."
                    )
                else:  # it may read a foreign table, for example, and the copy has no network
                    self.report.warnings.append(f"{cause} Elle n'a pas pu être essayée ici.")

    def _replace_rows(self, table: Table) -> bool:
        try:
            self.session.execute(f"TRUNCATE {table.rows}")
            if table.action == "rewrite":
                self._copy(table, table.sql)
                for column in table.columns:
                    self._advance_sequences(table, column)
        except psycopg.Error as error:
            name = copied_column(error, [column.name for column in table.columns])
            self.report.problems.append(explained(table.name, error, name))
            with self.report.collecting(table.name):
                self.report.problems.extend(self._violations(table))
            return False
        finally:
            (self.folder / f"{table.oid}.rows").unlink()
        return True

    def _copy(self, table: Table, target: str) -> None:
        session, names = self.session, ", ".join(column.sql for column in table.columns)
        statement = f"COPY {target} ({names}) FROM STDIN {copy_options(session)}"
        path = self.folder / f"{table.oid}.rows"
        with path.open("rb") as file, session.cursor().copy(statement) as rows:
            while block := file.read(BLOCK_BYTES):
                rows.write(block)
                # libpq would otherwise buffer all that the server has not read yet.
                while session.pgconn.flush():
                    readable, _, _ = select.select([session], [session], [])
                    if readable:
                        session.pgconn.consume_input()
                self.report.progress(f"écriture de {table.name}", file.tell())

    def _violations(self, table: Table) -> Iterator[str]:
        """Load the rows without constraints and try each one, since COPY stops at the first."""
        session = self.session
        columns = ", ".join(f"{column.sql} {column.base}" for column in table.columns)
        with session.transaction(force_rollback=True):
            session.execute(f"CREATE TEMP TABLE masked ({columns})")
            self._copy(table, "pg_temp.masked")
            for column, trial in session.execute(TRIALS, [table.oid]).fetchall():
                self.report.progress(f"contraintes de {table.name}")
                try:
                    with session.transaction(force_rollback=True):
                        session.execute(trial)
                except psycopg.errors.UndefinedColumn:
                    continue  # the constraint is on a generated column
                except psycopg.Error as error:
                    yield explained(table.name, error, column)

    def _advance_sequences(self, table: Table, column: Column) -> None:
        """Move a column's sequences past its new values, so that an INSERT finds a free key."""
        if column.rule == "keep" or column.is_array or column.kind != "integer":
            return
        sequences = self.admin.execute(SEQUENCES, [table.oid, column.number]).fetchall()
        for oid, step, limit, current in sequences:
            aggregate = "max" if step > 0 else "min"
            query = table.select([f"pg_catalog.{aggregate}({column.sql})"])
            (furthest,) = self.session.execute(query).fetchall()[0]
            if furthest is None or (furthest - current) * step < 0:
                continue
            new = int(min(furthest, limit) if step > 0 else max(furthest, limit))
            self.admin.execute("SELECT setval($1::oid, $2::bigint)", [oid, new])
            if (limit - new) // step < FEW_VALUES <= (limit - current) // step:
                advice = "gardez la colonne" if column.rule == "key" else "prenez la règle key"
                self.report.warnings.append(
                    f"{table.name}.{column.name} : sa séquence est presque épuisée par le masque, "
                    f"et les INSERT échoueront ; {advice}."
                )
