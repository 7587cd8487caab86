"""What another version of PostgreSQL, and of ICU, wants made anew in each database."""

from __future__ import annotations

from collections.abc import Callable

from citadelle.databases import collations
from citadelle.databases.collations import Ask
from citadelle.databases.extensions import update_sql

# Those that an application has created, it updates itself.
EXTENSIONS = """
SELECT e.oid FROM pg_catalog.pg_extension e
JOIN pg_catalog.pg_available_extensions a ON a.name = e.extname
JOIN pg_catalog.pg_roles r ON r.oid = e.extowner
WHERE r.rolsuper AND e.extversion <> a.default_version;
"""


def run(ask: Ask, tell: Callable[[str], None]) -> tuple[list[str], list[str]]:
    """Make indexes of texts anew, bring extensions and statistics up to date.

    Returns:
        What could not be done, in French: the indexes, then the rest.
    """
    indexes: list[str] = []
    others: list[str] = []
    for name in collations.databases(ask):
        indexes += collations.rebuild(ask, name, tell, upgraded=True)
        extensions = (update_sql(int(number)) for number in ask(EXTENSIONS, name).split())
        # Statistics call the functions of indexes too; those left out come with autovacuum.
        others += collations.refused(ask, name, [*extensions, "ANALYZE (SKIP_LOCKED);"])
    return indexes, others
