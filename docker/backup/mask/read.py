"""Read the original rows, and write to files the masked rows and a sample of both."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import psycopg
from backup.mask.leaks import ACCEPT, SampledRow
from backup.mask.report import Report, RuleError, applying_rule, explained
from backup.mask.rules import Rules
from backup.mask.text import NULL, encoded, unescaped
from backup.mask.work import Column, ForeignKey, Table
from psycopg import Connection, Copy, sql

# A batch of rows, as the fields of each of its columns.
Batch = Sequence[Sequence[str]]
BATCH_BYTES = 2**17
# The sample holds this much of each value.
SAMPLE_CHARACTERS = 4000
# A longer value is not searched in the keys of other tables.
KEY_CHARACTERS = 64
MOSTLY_MIDNIGHTS = """
SELECT count(*) FILTER (WHERE (moment AT TIME ZONE $1)::time = '00:00') > 0.9 * count(*)
FROM ({select} WHERE {column} BETWEEN '1900-01-02' AND '2098-12-31' LIMIT 1000) AS sample (moment)
"""
JOINED_ROWS = """
SELECT * FROM (
  SELECT * FROM ({child}) AS every_row ({keys}) WHERE ({keys}) IS NOT NULL
  ORDER BY pg_catalog.random() LIMIT {rows}
) AS child JOIN ({parent}) AS parent ({keys}) USING ({keys})
"""


def copy_options(session: Connection) -> str:
    """Return COPY's option for a database whose text need not be valid UTF-8."""
    raw = session.info.parameter_status("server_encoding") == "SQL_ASCII"
    return "(ENCODING 'SQL_ASCII')" if raw else ""


@dataclass
class Reader:
    """A read-only session on the original rows. Each method records its problems in the report."""

    session: Connection
    rules: Rules
    report: Report
    folder: Path
    codec: str
    time_zone: str
    sample_rows: int
    # The number of rows of each table that has been read, by OID.
    counts: dict[int, int] = field(default_factory=dict)
    # The time zone of each timestamptz column that holds days, by OID and name.
    _zones: dict[tuple[int, str], str] = field(default_factory=dict)

    def prepare(self, table: Table) -> None:
        """Learn what a table's rules need from its rows, before any table is masked."""
        for column in table.columns:
            name = f"{table.name}.{column.name}"
            with self.report.collecting(name), applying_rule(name):
                if column.must_be_unique:
                    self._reserve(table, column)
                if column.rule == "shift" and self._holds_days(table, column):
                    self._zones[table.oid, column.name] = self.time_zone

    def read(self, table: Table) -> bool:
        """Write a table's sample, and its masked rows if it has any; tell whether that worked."""
        try:
            self._write_files(table)
        except (psycopg.Error, RuleError) as error:
            known = len(self.report.problems)
            for column in table.columns:
                self._try_rule(table, column)
            if len(self.report.problems) == known:
                self.report.problems.append(
                    explained(table.name, error) if isinstance(error, psycopg.Error) else str(error)
                )
            return False
        return True

    def sample(self, table: Table) -> Iterator[SampledRow]:
        """Yield the sample of a table that has been read."""
        self.report.progress(f"comparaison de {table.name}")
        with (self.folder / f"{table.oid}.sample").open() as lines:
            for line in lines:
                yield SampledRow(*json.loads(line))

    def check_foreign_key(self, key: ForeignKey, child: Table, parent: Table) -> None:
        """Join a sample of rows on their original keys, and compare their masked keys."""
        here = [child.column(name) for name in key.columns]
        there = [parent.column(name) for name in key.target_columns]
        query = JOINED_ROWS.format(
            child=child.select([column.sql for column in here] + _inputs(here)),
            parent=parent.select([column.sql for column in there] + _inputs(there)),
            keys=", ".join(f"citadelle_key_{index}" for index in range(len(here))),
            rows=self.sample_rows,
        )
        joined = wrong = 0
        with self.report.collecting(f"{child.name}, {key.name}"), self._batches(query) as batches:
            for batch in batches:
                self.report.progress(f"clés étrangères de {child.name}")
                references = self._masked(child, here, batch[len(here) :])
                targets = self._masked(parent, there, batch[-len(_inputs(there)) :])
                joined += len(references)
                wrong += sum(map(_leads_elsewhere, references, targets))
        if wrong:
            self.report.problems.append(
                f"{child.name} : la clé étrangère {key.name} ne mène plus à la même ligne de "
                f"{parent.name} (lignes : {wrong} sur {joined}). Donnez la même règle aux deux "
                f"côtés, {ACCEPT}."
            )

    def short_values(self, table: Table, column: Column) -> Iterator[Sequence[str]]:
        """Yield by batches the original values of a column that are short and in ASCII."""
        text = f'{column.sql}::text COLLATE "C"'
        query = f"{table.select([text])} WHERE {text} ~ '^[ -~]{{1,{KEY_CHARACTERS}}}$'"
        with self.report.collecting(table.name), self._batches(query) as batches:
            for (values,) in batches:
                self.report.progress(f"jointures de {table.name}")
                yield values

    def look_up(self, table: Table, column: Column, values: Collection[str]) -> dict[str, str]:
        """Return the masked form of those of these values that a column has, in any row."""
        text = f'{column.sql}::text COLLATE "C"'
        array = sql.Literal(list(values)).as_string(self.session)
        query = table.select([f"DISTINCT ON (1) {text}", *_inputs([column])])
        query += f" WHERE {text} = ANY ({array}::text[])"
        found: dict[str, str] = {}
        with self.report.collecting(table.name), self._batches(query) as batches:
            for originals, *inputs in batches:
                self.report.progress(f"jointures de {table.name}")
                results = [
                    unescaped(one).rstrip() for (one,) in self._masked(table, [column], inputs)
                ]
                found.update(zip(originals, results, strict=True))
        return found

    def _reserve(self, table: Table, column: Column) -> None:
        """Reserve the values of a unique column. Old rows go first, so they keep theirs."""
        unique = self.rules.unique_values(column)
        with self._batches(f"{table.select([column.value])} ORDER BY {table.order}") as batches:
            for (fields,) in batches:
                unique.reserve([unescaped(one) for one in fields if one != NULL])
                self.report.progress(f"valeurs uniques de {table.name}.{column.name}")

    def _holds_days(self, table: Table, column: Column) -> bool:
        if column.base != "timestamp with time zone":
            return False
        query = MOSTLY_MIDNIGHTS.format(select=table.select([column.sql]), column=column.sql)
        return bool(self.session.execute(query, [self.time_zone]).fetchall()[0][0])

    def _write_files(self, table: Table) -> None:
        columns = table.columns if table.action == "rewrite" else []
        with (
            self._batches(self._query(table)) as batches,
            (self.folder / f"{table.oid}.rows").open("wb") as rows_file,
            (self.folder / f"{table.oid}.sample").open("w") as sample_file,
        ):
            for originals, *inputs in batches:
                rows = self._masked(table, columns, inputs)
                rows_file.write(encoded("".join(["\t".join(row) + "\n" for row in rows])))
                for index, original in enumerate(originals):
                    if original != NULL:
                        row = rows[index] if rows else ()
                        sample_file.write(_sample_line(original, row, self.codec))
                self.report.progress(f"lecture de {table.name}", rows_file.tell())

    def _query(self, table: Table) -> str:
        """Return a query whose first column has the originals of the sampled rows, in JSON."""
        (count,) = self.session.execute(table.select(["pg_catalog.count(*)"])).fetchall()[0]
        self.counts[table.oid] = count
        is_sampled = f"pg_catalog.random() * {count} < {self.sample_rows}"
        person = f'pg_catalog.concat({table.person or "NULL"}) COLLATE "C"'
        values = ", ".join([*map(_start, table.columns), person])
        originals = f"pg_catalog.to_json(ARRAY[{values}]::text[])"
        # They come in the database's encoding, since some of its bytes may have no UTF-8 form.
        originals = f"pg_catalog.convert_to({originals}::text, pg_catalog.getdatabaseencoding())"
        if table.action != "rewrite":
            return f"{table.select([originals])} WHERE {is_sampled}"
        expressions = [f"CASE WHEN {is_sampled} THEN {originals} END", *_inputs(table.columns)]
        # The order of the rows would reveal a serial key.
        return f"{table.select(expressions)} ORDER BY pg_catalog.random()"

    def _masked(self, table: Table, columns: list[Column], batch: Batch) -> list[tuple[str, ...]]:
        """Return the masked rows of a batch that begins with the `_inputs` of these columns."""
        people = dict(zip(_people(columns), batch[len(columns) :], strict=False))
        masked: list[Sequence[str]] = []
        for column, fields in zip(columns, batch, strict=False):
            if column.rule == "shift":
                zone = self._zones.get((table.oid, column.name))
                masked.append(self.rules.shift(fields, people[column.person], zone))
            else:
                with applying_rule(f"{table.name}.{column.name}"):
                    masked.append(self.rules.replace(column, fields))
        return list(zip(*masked, strict=True))

    def _try_rule(self, table: Table, column: Column) -> None:
        """Apply one rule alone, so that each failing rule of a table is named."""
        if column.rule in ("keep", "empty"):
            return
        name, query = f"{table.name}.{column.name}", table.select(_inputs([column]))
        try:
            self.session.execute(f"PREPARE rule AS {query}; DEALLOCATE rule")
        except psycopg.Error as error:
            # No row has been read, so PostgreSQL's own words can be quoted.
            reason = error.diag.message_primary
            self.report.problems.append(f"{name} : règle {column.rule} refusée ({reason}).")
            return
        with self.report.collecting(name), self._batches(query) as batches:
            for batch in batches:
                self._masked(table, [column], batch)
                self.report.progress(f"essai de {name}")

    @contextmanager
    def _batches(self, query: str) -> Iterator[Iterator[Batch]]:
        statement = f"COPY ({query}) TO STDOUT {copy_options(self.session)}"
        # The rollback undoes the settings that a rule may have changed.
        with (
            self.session.transaction(force_rollback=True),
            self.session.cursor().copy(statement) as rows,
        ):
            yield _batched(rows)


def _batched(rows: Copy) -> Iterator[Batch]:
    data = bytearray()
    for row in rows:
        data += row
        if len(data) > BATCH_BYTES:
            yield _columns(data)
            data.clear()
    if data:
        yield _columns(data)


def _columns(data: bytearray) -> Batch:
    lines = data.decode(errors="surrogateescape").split("\n")[:-1]
    return list(zip(*[line.split("\t") for line in lines], strict=True))


def _people(columns: Sequence[Column]) -> list[str]:
    return sorted({column.person for column in columns if column.rule == "shift"})


def _inputs(columns: Sequence[Column]) -> list[str]:
    """Return the expressions from which the new values of these columns are computed."""
    return [column.value for column in columns] + _people(columns)


def _start(column: Column) -> str:
    """Return the SQL for the start of a value's text, as COPY writes it; NULL gives ''."""
    value = column.sql
    if column.base == "bytea":
        value = f"pg_catalog.substr({value}, 1, {SAMPLE_CHARACTERS})"
    return f'pg_catalog.left(pg_catalog.concat({value}), {SAMPLE_CHARACTERS}) COLLATE "C"'


def _sample_line(originals: str, row: Sequence[str], codec: str) -> str:
    text = bytes.fromhex(unescaped(originals).removeprefix("\\x")).decode(codec, "surrogateescape")
    masked = ["" if one == NULL else unescaped(one)[:SAMPLE_CHARACTERS] for one in row]
    *values, person = json.loads(text)
    return json.dumps([values, masked, person]) + "\n"


def _leads_elsewhere(reference: Sequence[str], target: Sequence[str]) -> bool:
    return NULL not in reference and [*map(_comparable, reference)] != [*map(_comparable, target)]


def _comparable(key: str) -> str:
    """Remove what the types of a foreign key may ignore: padding, case and zero decimals."""
    return re.sub(r"\.0+$", "", key.rstrip(" ").lower())
