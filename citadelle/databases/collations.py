"""Rebuild text indexes when a new version of ICU or libc may have changed the sort order."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, warn
from citadelle.clients.patroni import Patroni
from citadelle.databases import every_database
from citadelle.databases.every_database import RunSql
from citadelle.model.cluster import Cluster

# The timeout of one call, long enough to rebuild an index of a large database.
SECONDS = 7 * 24 * 3600
# Overrides the database's own settings: limits meant for applications must not stop this work.
SESSION = """
SET search_path = pg_catalog, pg_temp; SET temp_file_limit = -1; SET statement_timeout = 0;
SET transaction_timeout = 0; SET lock_timeout = 0; SET default_transaction_read_only = off;
"""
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
    return every_database.on_node(cluster.topology, Patroni(cluster).require_leader(), SECONDS)


def may_be_outdated(run: RunSql) -> bool:
    """Tell whether a database has other collation versions than the library, or cannot say."""
    found = every_database.read(run, CHANGED)
    return bool(found.unread or _outdated(found))


def _outdated(found: every_database.Answers) -> list[str]:
    return [name for name, answer in found.outputs.items() if answer.strip() == "t"]


def ensure(run: RunSql, steps: Steps) -> None:
    """Rebuild the affected indexes in every database; raise CitadelleError if one fails.

    A database that cannot be read is named. It keeps its versions, so a later run takes it up.
    """
    found = every_database.read(run, CHANGED)
    for one in found.unread:
        unchecked = " Ses index de textes ne sont pas vérifiés." if one.has_data else ""
        warn(f"{one}{unchecked}")
    if names := _outdated(found):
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
    try:
        return _rebuild(run, database, report, upgraded)
    except CitadelleError as error:
        return [f"{database} : {every_database.reason(error)}"]


def _rebuild(
    run: RunSql, database: str, report: Callable[[str], None], upgraded: bool
) -> list[str]:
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
            yield f"{database} : {every_database.reason(error)}"


def raise_if_failed(failed: list[str], command: str) -> None:
    """Raise CitadelleError if some indexes could not be rebuilt."""
    if failed:
        raise CitadelleError(
            "Des index de textes n'ont pas pu être refaits : une recherche peut y manquer des "
            f"lignes. Corrigez-les, ou supprimez-les, puis « {command} ».\n" + "\n".join(failed)
        )
