"""Rebuild statistics and text indexes after a major upgrade."""

from __future__ import annotations

from collections.abc import Callable

from citadelle.databases import collations
from citadelle.databases.collations import RunSql
from citadelle.databases.extensions import update_sql

# Only a superuser's extensions are updated; an application updates those that it created.
EXTENSIONS = """
SELECT e.oid FROM pg_catalog.pg_extension e
JOIN pg_catalog.pg_available_extensions a ON a.name = e.extname
JOIN pg_catalog.pg_roles r ON r.oid = e.extowner
WHERE r.rolsuper AND e.extversion <> a.default_version;
"""


def reindex_and_analyze(ask: RunSql, report: Callable[[str], None]) -> tuple[list[str], list[str]]:
    """After an upgrade, rebuild text indexes, update extensions and refresh statistics.

    Returns:
        The failures in French: those of the indexes, then the others.
    """
    indexes: list[str] = []
    others: list[str] = []
    for name in collations.databases(ask):
        indexes += collations.rebuild(ask, name, report, upgraded=True)
        extensions = (update_sql(int(number)) for number in ask(EXTENSIONS, name).split())
        # ANALYZE also calls index functions, and may fail. Autovacuum covers the skipped tables.
        others += collations.try_statements(ask, name, [*extensions, "ANALYZE (SKIP_LOCKED);"])
    return indexes, others
