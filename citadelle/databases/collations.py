"""Rebuild text indexes when a new version of ICU or libc may have changed the sort order."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster

# Runs SQL as the superuser in a database, and returns its rows.
RunSql = Callable[[str, str], str]

AT_ONCE = 4
# The timeout of one call, long enough to rebuild an index of a large database.
SECONDS = 7 * 24 * 3600
# Overrides the database's own settings: limits meant for applications must not stop this work.
SESSION = """
SET search_path = pg_catalog, pg_temp; SET temp_file_limit = -1; SET statement_timeout = 0;
SET transaction_timeout = 0; SET lock_timeout = 0; SET default_transaction_read_only = off;
"""
DATABASES = "SELECT json_agg(datname) FROM pg_database WHERE datallowconn AND datconnlimit <> -2;"
DEFAULT_CHANGED = """(SELECT datcollversion <> pg_database_collation_actual_version(oid)
  FROM pg_database WHERE datname = current_database())"""
NAMED_CHANGED = """(k.collencoding IN (-1, pg_char_to_encoding(getdatabaseencoding()))
  AND k.collversion <> pg_collation_actual_version(k.oid))"""
CHANGED = f"""
SELECT {DEFAULT_CHANGED} OR EXISTS (SELECT FROM pg_collation k WHERE {NAMED_CHANGED});
"""  # noqa: S608  # constants
# Objects are identified by OID, because a name may contain any character, even a newline. The
# server builds and quotes each statement, and psql runs it.
LEFTOVERS = r"""
SELECT format('DROP INDEX CONCURRENTLY %s', i.indexrelid::regclass)
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT i.indisvalid AND c.relname ~ '_cc(new|old)[0-9]*$' \gexec
"""
# An index uses a collation in a column, an expression or a predicate (stored trees name it).
INDEXES = f"""
WITH changed AS MATERIALIZED (
  SELECT k.oid FROM pg_collation k WHERE CASE k.collprovider WHEN 'd' THEN {DEFAULT_CHANGED}
    ELSE k.collversion IS NOT NULL AND k.collprovider <> 'b' AND {{}} OR {NAMED_CHANGED} END)
SELECT x.indexrelid FROM pg_index x
JOIN pg_class c ON c.oid = x.indexrelid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'i' AND c.relpersistence <> 't' AND n.nspname !~ '^pg_' AND x.indisvalid
AND ARRAY(SELECT oid FROM changed) && (x.indcollation::oid[] || ARRAY(
  SELECT m[1]::oid FROM regexp_matches(concat(x.indexprs, x.indpred), 'collid ([0-9]+)', 'g') m));
"""  # noqa: S608  # constants
# Indexes are rebuilt concurrently, except those of exclusion constraints, which cannot be.
REINDEX = r"""
SELECT format('REINDEX INDEX %s %s', CASE WHEN indisexclusion THEN '' ELSE 'CONCURRENTLY' END,
  indexrelid::regclass) FROM pg_index WHERE indexrelid = {} \gexec
"""
REFRESH = rf"""
SET client_min_messages = error;
BEGIN;
SELECT format('ALTER COLLATION %s.%I REFRESH VERSION', collnamespace::regnamespace, collname)
FROM pg_collation k WHERE {NAMED_CHANGED} \gexec
SELECT format('ALTER DATABASE %I REFRESH COLLATION VERSION', current_database()) \gexec
COMMIT;
"""  # noqa: S608  # constants


def on_primary(cluster: Cluster) -> RunSql:
    """Return a function that runs long SQL statements on the primary."""
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    return lambda sql, name: postgres.run_sql(topology, leader, sql, database=name, seconds=SECONDS)


def databases(run: RunSql) -> list[str]:
    """Return the databases that accept connections."""
    return list(json.loads(run(DATABASES, "postgres")))


def outdated_databases(run: RunSql) -> list[str]:
    """Return the databases whose recorded collation versions differ from the library's."""
    names = databases(run)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        answers = pool.map(partial(run, SESSION + CHANGED), names)
    return [name for name, answer in zip(names, answers, strict=True) if answer.strip() == "t"]


def ensure(run: RunSql, steps: Steps) -> None:
    """Rebuild the affected indexes in every database; raise CitadelleError if one fails."""
    if names := outdated_databases(run):
        with steps.step("Index de textes refaits : ICU ou la libc a changé") as report:
            failed = [reason for name in names for reason in rebuild(run, name, report)]
            raise_if_failed(failed, "invoke up")


def rebuild(
    run: RunSql, database: str, report: Callable[[str], None], *, upgraded: bool = False
) -> list[str]:
    """Rebuild a database's indexes and return the errors; if none, record the new versions.

    Pass ``upgraded`` after pg_upgrade, which loses the version of named collations that the indexes
    were built with.
    """
    run(SESSION + LEFTOVERS, database)
    indexes = [int(oid) for oid in run(SESSION + INDEXES.format(upgraded), database).split()]
    failed = []
    for done, oid in enumerate(indexes):
        report(f"{done} index sur {len(indexes)}")
        for reason in try_statements(run, database, [REINDEX.format(oid)]):
            name = run(f"{SESSION} SELECT {oid}::regclass;", database).strip()
            failed.append(f"{reason} (index {name})")
    run(SESSION + (LEFTOVERS if failed else REFRESH), database)
    return failed


def try_statements(run: RunSql, database: str, statements: Iterable[str]) -> Iterator[str]:
    """Run each statement, and yield a message for each one that fails."""
    for statement in statements:
        try:
            run(SESSION + statement, database)
        except CitadelleError as error:
            yield f"{database} : {str(error).rpartition('ERROR: ')[2].strip().splitlines()[0]}"


def raise_if_failed(failed: list[str], command: str) -> None:
    """Raise CitadelleError if some indexes could not be rebuilt."""
    if failed:
        raise CitadelleError(
            "Des index de textes n'ont pas pu être refaits : une recherche peut y manquer des "
            f"lignes. Corrigez-les, ou supprimez-les, puis « {command} ».\n" + "\n".join(failed)
        )
