"""Compare the content of each table with its source, hashing only what has changed since last time.

Rows are spread over buckets by their key, and each server sums the hashes of each bucket. A bucket
is *verified* when both sums agree and none of its rows is recent. The next pass hashes a row whole
only if it was written since, as its `xmin` shows, or if its bucket is not verified. Any other row
is known to be equal on both sides, so its key is enough to show that it is still there.

The first pass can therefore run while the application writes, and the last one has little to hash.
"""

from __future__ import annotations

import hashlib
import json
import secrets
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import astuple, dataclass
from typing import NamedTuple, Protocol

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count, quantity
from citadelle.databases.imports import column_types
from citadelle.databases.imports.obstacles import Table, read_tables
from citadelle.databases.imports.statements import OWN
from citadelle.databases.imports.workers import SUBSCRIPTION
from citadelle.model.parsing.quoting import identifier, literal

BUCKETS = 4096
# This many groups of tables are read at once, on each server.
JOBS = 4
# Small tables share a session, up to these limits.
GROUP_TABLES, GROUP_BYTES = 25, 64 * 2**20
# A server that reads less than this is taken to be stuck.
SLOWEST_BYTES_PER_SECOND, MARGIN_SECONDS = 2**18, 600
# After an incremental pass, two more must hash a bucket whole to see that it stays different.
PASSES_WHILE_WRITING = 3

# Both servers must write each value in the same way. An error's details could quote a row.
SESSION = r"""
\set VERBOSITY terse
SET application_name = '{name}'; SET extra_float_digits = {float_digits};
SET timezone = 'UTC'; SET datestyle = 'ISO'; SET intervalstyle = 'postgres';
SET bytea_output = 'hex'; SET lc_monetary = 'C'; SET row_security = off;
SET statement_timeout = 0; SET lock_timeout = 0; SET enable_sort = off; SET jit = off;
"""
STOP = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '{}';"
PLATFORM = """
SELECT json_build_array(getdatabaseencoding(), hashtextextended('citadelle', 0),
  current_setting('server_version_num')::int);
"""
SIZES = """
SELECT coalesce(json_object_agg(oid, pg_table_size(oid)), '{{}}')
FROM unnest('{{{}}}'::oid[]) AS oid;
"""
# The age of a frozen row may have wrapped around; at worst, that row is hashed again.
# OFFSET 0 keeps the planner from computing the key's hash at each of its uses.
DIGEST = """
WITH horizon AS (
  SELECT xid, age((xid & 4294967295)::text::xid) AS age
  FROM txid_snapshot_xmin(txid_current_snapshot()) AS xid),
buckets AS (
  SELECT json_build_array(key & {last}, count(*),
    sum(CASE WHEN age <= (SELECT age + xid - {since} FROM horizon)
      OR get_bit(X'{unverified}', (key & {last})::int) = 1 THEN {row_hash} ELSE key END),
    min(age) <= (SELECT age + xid - {since} FROM horizon),
    min(age) <= (SELECT age FROM horizon)) AS bucket
  FROM (SELECT {key_hash} AS key, age(xmin)::int8 & 4294967295 AS age, {columns}
    FROM {table} OFFSET 0) AS hashed
  GROUP BY key & {last})
SELECT json_build_array(xid, ARRAY(TABLE buckets)) AS digest FROM horizon
"""
READ_THERE = r"""
BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
{query} \gset table{number}_
ROLLBACK;
"""
# The planner runs the application's index expressions, so the query must not be the superuser's.
# Unlike SET ROLE, a SECURITY DEFINER function lets no code take the session's role back. The
# transaction is read-only by then, and its rollback undoes the grants and whatever that code sets.
READ_HERE = r"""
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT
  CASE WHEN NOT has_schema_privilege(relowner, relnamespace, 'USAGE')
    THEN format('GRANT USAGE ON SCHEMA %s TO %s', relnamespace::regnamespace, relowner::regrole)
  END,
  CASE WHEN NOT has_table_privilege(relowner, oid, 'SELECT')
    THEN format('GRANT SELECT ON %s TO %s', oid::regclass, relowner::regrole)
  END
FROM pg_class WHERE oid = {oid} \gexec
CREATE FUNCTION pg_temp.digest() RETURNS json LANGUAGE sql SECURITY DEFINER AS {query};
ALTER FUNCTION pg_temp.digest() OWNER TO {owner};
SET TRANSACTION READ ONLY;
SELECT pg_temp.digest() \gset table{number}_
ROLLBACK;
"""
# Nothing is printed before the end, because an error's message repeats the output.
PRINT = "\\echo :table{}_digest\n"
# The checkpoints are the subscription's comment, which follows it through a failover or a restore.
CHECKPOINTS = f"SELECT pg_catalog.obj_description(s.oid, 'pg_subscription') {OWN};"
SAVE = f"COMMENT ON SUBSCRIPTION {SUBSCRIPTION} IS {{}};"


class RunSql(Protocol):
    """Runs SQL on one of the two servers."""

    def __call__(self, text: str, *, seconds: float = ...) -> str:
        """Return the rows."""


class Bucket(NamedTuple):
    """The rows of one bucket, on one server."""

    rows: int = 0
    digest: int = 0
    # Whether one was written since the previous pass.
    changed: bool = False
    # Whether the next pass will take one for changed.
    recent: bool = False


@dataclass(frozen=True)
class Checkpoint:
    """What a pass has verified in a table; it is void once the table's ``definition`` changes."""

    definition: str
    # On each server, the oldest transaction that the pass may not have seen.
    source_horizon: int
    target_horizon: int
    unverified: Collection[int]


@dataclass(frozen=True)
class Pair:
    """A table of the source, and its copy."""

    path: tuple[str, str]
    source: Table
    target: Table
    size: int

    @property
    def columns(self) -> list[str]:
        """The source's columns, except those that are generated and receive no value here."""
        stored_here = self.target.replicated
        ordered = sorted(self.source.columns.items(), key=lambda item: item[1].number)
        return [name for name, column in ordered if not column.generated or name in stored_here]

    @property
    def key(self) -> list[str]:
        """The columns that spread the rows over the buckets."""
        return [name for name in self.columns if name in self.source.key] or self.columns[:1]

    @property
    def definition(self) -> str:
        """A digest of what can change the table's content without writing any row."""
        tables = [
            (table.oid, table.children, table.columns) for table in (self.source, self.target)
        ]
        return hashlib.sha256(repr((self.key, tables)).encode()).hexdigest()[:16]


@dataclass(frozen=True)
class Result:
    """One pass over a table."""

    pair: Pair
    source_rows: int
    target_rows: int
    # The buckets that differ, as the source and the copy have them.
    unequal: Mapping[int, tuple[Bucket, Bucket]]
    checkpoint: Checkpoint

    def confirms(self, earlier: Result) -> bool:
        """Tell whether a bucket differs exactly as it did, so that lag is not the cause."""
        for number, (source, target) in self.unequal.items():
            if number not in earlier.unequal or source.changed or target.changed:
                continue
            earlier_source, earlier_target = earlier.unequal[number]
            if (source.digest, target.digest) == (earlier_source.digest, earlier_target.digest):
                return True
        return False

    def __str__(self) -> str:
        rows = quantity(self.target_rows, "ligne")
        if self.source_rows != self.target_rows:
            return f"{self.pair.target.name} : {rows} ici, et {count(self.source_rows)} là-bas."
        return f"{self.pair.target.name} : {rows} des deux côtés, mais d'autres valeurs."


class Comparison:
    """Compares the tables of an import, and returns a French sentence for each that differs."""

    def __init__(self, there: RunSql, here: RunSql, report: Callable[[str], None]) -> None:
        self._there, self._here, self._report = there, here, report
        self._name = f"citadelle_compare_{secrets.token_hex(4)}"
        source_encoding, source_hash, source_version = json.loads(there(PLATFORM))
        self._encoding, target_hash, _ = json.loads(here(PLATFORM))
        # PostgreSQL's own hash is faster than MD5, but depends on the encoding and the byte order.
        self._same_platform = (source_encoding, source_hash) == (self._encoding, target_hash)
        # Before version 12, only this precision writes a float as later versions do.
        float_digits = 0 if source_version < 120000 else 3  # noqa: PLR2004  # a version
        self._session = SESSION.format(name=self._name, float_digits=float_digits)
        saved = json.loads(here(CHECKPOINTS) or "{}")
        self._checkpoints = {name: Checkpoint(*fields) for name, fields in saved.items()}

    def while_writing(self, catch_up: Callable[[], None]) -> list[str]:
        """Do the bulk of the work, and return the differences that the lag does not explain."""
        pairs, incomplete = self._pairs(unlogged=False)
        unequal = self._pass(pairs)
        confirmed: list[Result] = []
        for _ in range(PASSES_WHILE_WRITING - 1):
            if confirmed or not unequal:
                break
            catch_up()
            earlier = unequal
            unequal = self._pass([result.pair for result in earlier.values()])
            confirmed = [
                result for name, result in unequal.items() if result.confirms(earlier[name])
            ]
        return [*incomplete, *map(str, confirmed)]

    def at_rest(self) -> list[str]:
        """Return every difference, once the copy has the source's last write."""
        pairs, incomplete = self._pairs(unlogged=True)
        unequal = self._pass(pairs)
        # A row that was rewritten unchanged on one side is hashed whole there, and by key on the
        # other. This pass hashes its bucket whole on both.
        unequal = self._pass([result.pair for result in unequal.values()])
        return [*incomplete, *map(str, unequal.values())]

    def _pairs(self, *, unlogged: bool) -> tuple[list[Pair], list[str]]:
        """Return the tables to compare, and what the others lack here."""
        targets = read_tables(self._here)
        sources = {
            path: table
            for path, table in read_tables(self._there).items()
            if table.imported or (unlogged and table.unlogged)
        }
        oids = ",".join(str(int(table.oid)) for table in sources.values())
        sizes = json.loads(self._there(SIZES.format(oids)))
        pairs, incomplete = [], []
        for path, source in sources.items():
            if path not in targets:
                incomplete.append(f"{source.name} : cette table manque ici.")
                continue
            pair = Pair(path, source, targets[path], sizes[str(source.oid)] or 0)
            if absent := [name for name in pair.columns if name not in pair.target.columns]:
                incomplete.append(f"{source.name} : il lui manque ici {', '.join(absent)}.")
            else:
                pairs.append(pair)
        return pairs, incomplete

    def _pass(self, pairs: list[Pair]) -> dict[str, Result]:
        """Compare these tables, record what is verified, and return those that are not equal."""
        if not pairs:
            return {}
        unequal = {}
        with ThreadPoolExecutor(JOBS) as pool:
            try:
                groups = pool.map(self._compare, _groups(pairs))
                results = (result for group in groups for result in group)
                for done, result in enumerate(results, start=1):
                    name = result.pair.target.name
                    self._checkpoints[name] = result.checkpoint
                    if result.unequal:
                        unequal[name] = result
                    self._report(f"{done} sur {quantity(len(pairs), 'table')}")
            except BaseException:
                pool.shutdown(wait=False, cancel_futures=True)
                self._stop()
                raise
        saved = {name: astuple(checkpoint) for name, checkpoint in self._checkpoints.items()}
        self._here(SAVE.format(literal(json.dumps(saved))))
        return unequal

    def _stop(self) -> None:
        """End the queries in progress, which would outlive this command."""
        for run in (self._here, self._there):
            with ignoring(CitadelleError):
                run(STOP.format(self._name))

    def _compare(self, group: list[Pair]) -> list[Result]:
        """Read both servers at the same moment, so that few writes fall between their snapshots."""
        source_sql = target_sql = self._session
        for number, pair in enumerate(group):
            last = self._checkpoint(pair)
            query = self._query(pair, pair.source, last.source_horizon, last.unverified)
            source_sql += READ_THERE.format(query=query, number=number)
            query = self._query(pair, pair.target, last.target_horizon, last.unverified)
            target_sql += READ_HERE.format(
                query=literal(query), oid=pair.target.oid, owner=pair.target.owner, number=number
            )
        end = "".join(map(PRINT.format, range(len(group))))
        seconds = MARGIN_SECONDS + sum(pair.size for pair in group) / SLOWEST_BYTES_PER_SECOND
        with ThreadPoolExecutor(1) as pool:
            target_output = pool.submit(self._here, target_sql + end, seconds=seconds)
            source_lines = self._there(source_sql + end, seconds=seconds).splitlines()
        answers = zip(group, source_lines, target_output.result().splitlines(), strict=True)
        return [_result(*answer) for answer in answers]

    def _checkpoint(self, pair: Pair) -> Checkpoint:
        last = self._checkpoints.get(pair.target.name)
        if last and last.definition == pair.definition:
            return last
        return Checkpoint(pair.definition, 0, 0, range(BUCKETS))

    def _query(self, pair: Pair, table: Table, since: int, unverified: Collection[int]) -> str:
        """Return the query that reads the buckets of the pair's source, or of its target."""
        aliases = {name: f"c{number}" for number, name in enumerate(pair.columns)}
        selected = [f"{identifier(name)} AS {alias}" for name, alias in aliases.items()]
        row = [alias + _cast(pair, table, name) for name, alias in aliases.items()]
        key = [identifier(name) + _cast(pair, table, name) for name in pair.key]
        key_types = {side.columns[n].base for side in (pair.source, pair.target) for n in pair.key}
        if len(key) == 1 and key_types <= column_types.INTEGERS.keys():
            key_hash = f"hashint8extended({key[0]}, 0)"
        else:
            key_hash = self._hash(key)
        # Partitions are published one by one, but a single table may be partitioned here.
        only = "" if table.partitioned else "ONLY "
        return DIGEST.format(
            table=only + ".".join(map(identifier, pair.path)),
            columns=", ".join(selected) or "NULL",
            key_hash=key_hash,
            row_hash=self._hash(row),
            since=int(since),
            unverified=_bitmap(unverified),
            last=BUCKETS - 1,
        )

    def _hash(self, values: list[str]) -> str:
        """Return the SQL of a 64-bit hash. An application can define no cast from a record."""
        text = f"ROW({', '.join(values)})::text"
        if self._same_platform:
            return f"hashtextextended({text}, 0)"
        return f"('x' || md5(convert_to({text}, {literal(self._encoding)})))::bit(64)::int8"


def _bitmap(buckets: Collection[int]) -> str:
    """Return one bit for each bucket, in hexadecimal, with these buckets set."""
    digits = BUCKETS // 4
    # The first pass asks for every bucket of every table.
    if len(buckets) == BUCKETS:
        return "f" * digits
    bits = sum(1 << (BUCKETS - 1 - number) for number in buckets)
    return f"{bits:0{digits}x}"


def _cast(pair: Pair, table: Table, column: str) -> str:
    """Return the cast that makes the source write a value as the copy's wider type does."""
    before, after = table.columns[column].base, pair.target.columns[column].base
    widened = before != after and column_types.holds(after, before)
    return f"::text::{after}" if widened and column_types.REWRITING.fullmatch(after) else ""


def _groups(pairs: list[Pair]) -> Iterator[list[Pair]]:
    """Yield the tables that share a session, the largest first."""
    group: list[Pair] = []
    for pair in sorted(pairs, key=lambda pair: pair.size, reverse=True):
        group.append(pair)
        if len(group) == GROUP_TABLES or sum(member.size for member in group) >= GROUP_BYTES:
            yield group
            group = []
    if group:
        yield group


def _result(pair: Pair, source_line: str, target_line: str) -> Result:
    source_horizon, source = _buckets(source_line)
    target_horizon, target = _buckets(target_line)
    unequal, unverified = {}, []
    for number in source.keys() | target.keys():
        there = source.get(number, Bucket())
        here = target.get(number, Bucket())
        if (there.rows, there.digest) != (here.rows, here.digest):
            unequal[number] = (there, here)
        if number in unequal or there.recent or here.recent:
            unverified.append(number)
    return Result(
        pair,
        sum(bucket.rows for bucket in source.values()),
        sum(bucket.rows for bucket in target.values()),
        unequal,
        Checkpoint(pair.definition, source_horizon, target_horizon, unverified),
    )


def _buckets(line: str) -> tuple[int, dict[int, Bucket]]:
    horizon, rows = json.loads(line)
    return horizon, {number: Bucket(*fields) for number, *fields in rows}
