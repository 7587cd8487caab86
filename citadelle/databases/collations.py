"""Indexes of texts, rebuilt when ICU or the C library may sort otherwise than when they were."""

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
Ask = Callable[[str, str], str]

AT_ONCE = 4
# One index of a large database.
SECONDS = 7 * 24 * 3600
# Whatever the database's own settings; the bounds on applications are not for this work.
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
# Objects are named by their numbers: a name may hold anything, a line's end included. Each order is
# built and run by psql, as the server quotes it.
LEFTOVERS = r"""
SELECT format('DROP INDEX CONCURRENTLY %s', i.indexrelid::regclass)
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT i.indisvalid AND c.relname ~ '_cc(new|old)[0-9]*$' \gexec
"""
# By a column, or by an expression or a predicate (their stored trees name the collations).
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
# While they serve; those of an exclusion constraint cannot.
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


def on_primary(cluster: Cluster) -> Ask:
    """Return what runs long SQL on the primary."""
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    return lambda sql, name: postgres.run_sql(topology, leader, sql, database=name, seconds=SECONDS)


def databases(ask: Ask) -> list[str]:
    """Return those that can be entered."""
    return list(json.loads(ask(DATABASES, "postgres")))


def changed(ask: Ask) -> list[str]:
    """Return the databases whose collations have another version than their indexes."""
    names = databases(ask)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        said = pool.map(partial(ask, SESSION + CHANGED), names)
    return [name for name, answer in zip(names, said, strict=True) if answer.strip() == "t"]


def ensure(ask: Ask, steps: Steps) -> None:
    """Rebuild what must be, in every database; CitadelleError when an index cannot be."""
    if names := changed(ask):
        with steps.step("Index de textes refaits : ICU ou la libc a changé") as tell:
            failed = [reason for name in names for reason in rebuild(ask, name, tell)]
            refuse(failed, "invoke up")


def rebuild(
    ask: Ask, database: str, tell: Callable[[str], None], *, upgraded: bool = False
) -> list[str]:
    """Rebuild a database's indexes, then record the new versions; return what was refused.

    Once ``upgraded``, named collations have lost the version that their indexes were built with.
    """
    ask(SESSION + LEFTOVERS, database)
    indexes = [int(oid) for oid in ask(SESSION + INDEXES.format(upgraded), database).split()]
    failed = []
    for done, oid in enumerate(indexes):
        tell(f"{done} index sur {len(indexes)}")
        for reason in refused(ask, database, [REINDEX.format(oid)]):
            name = ask(f"{SESSION} SELECT {oid}::regclass;", database).strip()
            failed.append(f"{reason} (index {name})")
    ask(SESSION + (LEFTOVERS if failed else REFRESH), database)
    return failed


def refused(ask: Ask, database: str, orders: Iterable[str]) -> Iterator[str]:
    """Give each order, and yield the refusals."""
    for order in orders:
        try:
            ask(SESSION + order, database)
        except CitadelleError as error:
            yield f"{database} : {str(error).rpartition('ERROR: ')[2].strip().splitlines()[0]}"


def refuse(failed: list[str], command: str) -> None:
    """Raise CitadelleError for indexes that are still in the old order."""
    if failed:
        raise CitadelleError(
            "Des index de textes n'ont pas pu être refaits : une recherche peut y manquer des "
            f"lignes. Corrigez-les, ou supprimez-les, puis « {command} ».\n" + "\n".join(failed)
        )
