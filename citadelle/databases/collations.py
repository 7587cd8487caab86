"""Rebuild text indexes when a new version of ICU or libc may have changed the sort order.

Until then, docker/extension/collations.c keeps the clients from them.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity, size
from citadelle.base.progress import Steps, printable, warn
from citadelle.clients.oneoff.confined import Confined
from citadelle.clients.patroni import Patroni
from citadelle.databases import every_database
from citadelle.databases.every_database import RunSql
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal
from citadelle.model.topology import Topology

TITLE = "Index de textes refaits"
# The timeout of one call, long enough to rebuild an index of a large database.
SECONDS = 7 * 24 * 3600
# This many indexes are rebuilt by one call.
BATCH = 50
# Overrides the database's own settings: limits meant for applications must not stop this work.
SESSION = """
SET search_path = pg_catalog, pg_temp; SET temp_file_limit = -1; SET statement_timeout = 0;
SET transaction_timeout = 0; SET lock_timeout = 0; SET default_transaction_read_only = off;
"""
# The keys are the values of pg_collation.collprovider.
PROVIDERS = {"c": "libc", "i": "ICU"}
# This prints the version of each provider on a line, for the programs of the folder $1.
VERSIONS = r"""
getconf GNU_LIBC_VERSION | cut -d ' ' -f 2
ldd "$1/initdb" | sed -n 's/.*libicuuc\.so\.\([0-9]*\) =>.*/\1/p'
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
USES = """
WITH uses AS (
  SELECT DISTINCT x.indexrelid, c.relpages, unnest(x.indcollation::oid[] || ARRAY(SELECT m[1]::oid
    FROM regexp_matches(concat(x.indexprs, x.indpred), 'collid ([0-9]+)', 'g') m)) AS used
  FROM pg_index x JOIN pg_class c ON c.oid = x.indexrelid
  JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE c.relkind = 'i' AND c.relpersistence <> 't' AND n.nspname !~ '^pg_' AND x.indisvalid)
"""
OUTDATED = f"CASE k.collprovider WHEN 'd' THEN {DEFAULT_CHANGED} ELSE {NAMED_CHANGED} END"
# The placeholder is a list of providers.
PROVIDED = """CASE k.collprovider
  WHEN 'd' THEN (SELECT datlocprovider IN ({0}) AND datcollversion IS NOT NULL
    FROM pg_database WHERE datname = current_database())
  ELSE k.collprovider IN ({0}) AND k.collversion IS NOT NULL END"""
# The placeholder is a condition on the collation `k`.
INDEXES = f"""{USES}, chosen AS MATERIALIZED (SELECT k.oid FROM pg_collation k WHERE {{}})
SELECT coalesce(json_object_agg(indexrelid, relpages * current_setting('block_size')::bigint), '{{{{}}}}')
FROM (SELECT DISTINCT indexrelid, relpages FROM uses JOIN chosen ON oid = used) AS found;
"""  # noqa: S608, E501  # constants
# No library has this version. While indexes are rebuilt, some follow each order, so that a node
# with the former libraries must refuse them too.
UNKNOWN = "'inconnue'"
BEGIN_REBUILD = f"""{USES}
UPDATE pg_collation k SET collversion = {UNKNOWN}
WHERE oid IN (SELECT used FROM uses) AND {NAMED_CHANGED};
UPDATE pg_database SET datcollversion = {UNKNOWN}
WHERE datname = current_database() AND {DEFAULT_CHANGED};
"""  # noqa: S608  # constants
# pg_upgrade gives the collations of pg_catalog the new libraries' versions.
FORGET_VERSIONS = f"""{USES}
UPDATE pg_collation SET collversion = {UNKNOWN}
WHERE oid IN (SELECT used FROM uses) AND collprovider IN ({{}}) AND collversion IS NOT NULL;
"""  # noqa: S608  # constants
# A database whose own collation has changed has no client, so the faster form serves. The index of
# an exclusion constraint cannot be rebuilt concurrently.
REINDEX = rf"""
SELECT format('REINDEX INDEX %s %s',
  CASE WHEN indisexclusion OR {DEFAULT_CHANGED} THEN '' ELSE 'CONCURRENTLY' END,
  indexrelid::regclass) FROM pg_index WHERE indexrelid = {{0}} \gexec
\if :ERROR
SELECT json_build_array({{0}}::regclass, :'LAST_ERROR_MESSAGE');
\endif
"""  # noqa: S608  # constants
# With ON_ERROR_STOP off, only this last line shows that the connection has lasted.
GO_ON, ENDED = "\\set ON_ERROR_STOP off\n", "\\set ON_ERROR_STOP on\nSELECT WHERE false;\n"
REFRESH = rf"""
SET client_min_messages = error;
BEGIN;
SELECT format('ALTER COLLATION %s.%I REFRESH VERSION', collnamespace::regnamespace, collname)
FROM pg_collation k WHERE {NAMED_CHANGED} \gexec
SELECT format('ALTER DATABASE %I REFRESH COLLATION VERSION', current_database()) \gexec
COMMIT;
"""  # noqa: S608  # constants


@dataclass(frozen=True)
class Indexes:
    """The size in bytes of each index to rebuild in a database, by OID."""

    sizes: dict[str, int]

    @property
    def total(self) -> int:
        """The bytes of all of them."""
        return sum(self.sizes.values())


def on_primary(cluster: Cluster) -> RunSql:
    """Return a function that runs long SQL statements on the primary."""
    return every_database.on_node(cluster.topology, Patroni(cluster).require_leader(), SECONDS)


def library_changes(old: Topology, new: Topology, running: str = "") -> dict[str, tuple[str, str]]:
    """Return the two versions of each provider that differs between two PostgreSQL images.

    ``running`` replaces the image that the ``old`` settings name.
    """
    before = _library_versions(running or images.name(old, "pg"), old)
    after = _library_versions(images.name(new, "pg"), new)
    return {key: (before[key], after[key]) for key in PROVIDERS if before[key] != after[key]}


def _library_versions(image: str, topology: Topology) -> dict[str, str]:
    output = Confined(image).run("sh", "-euc", VERSIONS, "sh", topology.settings.pg_bin)
    return dict(zip(PROVIDERS, output.split(), strict=True))


def announcement(run: RunSql, providers: Collection[str]) -> str:
    """Say, in French, which databases a change of these providers closes; empty if none."""
    if not providers:
        return ""
    condition = PROVIDED.format(", ".join(map(literal, providers)))
    found = _parse(every_database.read(run, INDEXES.format(condition)))
    names = ", ".join(
        f"{name} ({quantity(len(indexes.sizes), 'index')}, {size(indexes.total)})"
        for name, indexes in found.items()
        if indexes.sizes
    )
    if not names:
        return ""
    return printable(f"ces bases sont fermées jusqu'à la fin de leur réindexation : {names}")


def _parse(found: every_database.Answers) -> dict[str, Indexes]:
    return {name: Indexes(json.loads(output)) for name, output in found.outputs.items()}


def forget_versions(run: RunSql, providers: Collection[str]) -> None:
    """After pg_upgrade, record that the indexes were not sorted by these providers' versions."""
    if not providers:
        return
    sql = SESSION + FORGET_VERSIONS.format(", ".join(map(literal, providers)))
    if unread := [one for one in every_database.read(run, sql).unread if one.has_data]:
        raise CitadelleError("\n".join(map(str, unread)))


def may_be_outdated(run: RunSql) -> bool:
    """Tell whether a database has other collation versions than the library, or cannot say."""
    found = every_database.read(run, CHANGED)
    return bool(found.unread or _changed(found))


def _changed(found: every_database.Answers) -> list[str]:
    return [name for name, answer in found.outputs.items() if answer.strip() == "t"]


def outdated(run: RunSql) -> dict[str, Indexes]:
    """Return the indexes to rebuild, for each database whose collation versions have changed.

    A database that cannot be read is named. It keeps its versions, so a later run takes it up.
    """
    changed = every_database.read(run, CHANGED)
    found = every_database.read(run, INDEXES.format(OUTDATED), _changed(changed))
    for one in (*changed.unread, *found.unread):
        unchecked = " Ses index de textes ne sont pas vérifiés." if one.has_data else ""
        warn(f"{one}{unchecked}")
    return _parse(found)


def ensure(run: RunSql, steps: Steps) -> None:
    """Rebuild the affected indexes in every database; raise CitadelleError if one fails."""
    raise_if_failed(rebuild(run, outdated(run), steps), "invoke up")


def rebuild(
    run: RunSql,
    indexes: Mapping[str, Indexes],
    steps: Steps,
    opened: Callable[[str], None] = lambda _: None,
) -> list[str]:
    """Rebuild these indexes, the smallest database first, and return the errors.

    ``opened`` receives the name of each database that takes clients again.
    """
    failed: list[str] = []
    if not indexes:
        return failed
    with steps.step(TITLE) as report:
        for name in sorted(indexes, key=lambda name: indexes[name].total):
            try:
                errors = _rebuild(run, name, list(indexes[name].sizes), report)
            except CitadelleError as error:
                errors = [f"{name} : {every_database.reason(error)}"]
            if not errors:
                opened(name)
            failed += errors
    return failed


def _rebuild(
    run: RunSql, database: str, oids: list[str], report: Callable[[str], None]
) -> list[str]:
    """Rebuild a database's indexes and return the errors; if none, record the new versions."""
    run(SESSION + LEFTOVERS + BEGIN_REBUILD, database)
    failed = []
    for done in range(0, len(oids), BATCH):
        report(f"{database} : {done} index sur {len(oids)}")
        statements = "".join(REINDEX.format(int(oid)) for oid in oids[done : done + BATCH])
        for line in run(SESSION + GO_ON + statements + ENDED, database).splitlines():
            name, reason = json.loads(line)
            failed.append(f"{database} : {reason} (index {name})")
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
            "Des index de textes n'ont pas pu être refaits, et leur base reste fermée aux "
            "applications. Corrigez-les ou supprimez-les (« invoke psql --path superuser »), puis "
            f"« {command} ».\n" + "\n".join(failed)
        )
