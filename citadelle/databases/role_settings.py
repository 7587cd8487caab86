"""The settings that an application's sessions had at the source, given to its role here."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from citadelle.databases.comparison import Inventory
from citadelle.model import catalog_file
from citadelle.model.quoting import LISTS, identifier, listed, literal, suffixed, unlisted
from citadelle.model.variables import READER, SECOND

# Only what any role may set for itself. The comparison names what PostgreSQL refuses.
GUARDED = """BEGIN
  IF coalesce((SELECT context = 'user' FROM pg_settings WHERE lower(name) = {name}), {custom}) THEN
    {order}
  END IF;
EXCEPTION WHEN OTHERS THEN NULL; END"""
# A role's own, and those that it has in one database.
OF_ROLE = """
SELECT coalesce(json_agg(json_build_array(datname, setconfig)), '[]')
FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase
WHERE setrole = (SELECT oid FROM pg_roles WHERE rolname = {});
"""


def parsed(setconfig: Collection[str]) -> dict[str, str]:
    """Return pg_db_role_setting's, spelt as those of a dump."""
    pairs = (one.partition("=") for one in setconfig)
    return {n.lower(): listed(unlisted(v)) if n in LISTS else v for n, _, v in pairs}


def assignment(name: str, value: str) -> str:
    """Return the end of an ALTER ROLE or ALTER DATABASE."""
    items = unlisted(value) if name in LISTS else [value]
    return f"SET {identifier(name)} = {', '.join(map(literal, items))};\n"


def given(role: str, database: str | None, settings: Mapping[str, str]) -> str:
    """Return SQL that gives a role, if it exists, somebody else's settings."""
    whom = f"ALTER ROLE {identifier(role)} "
    whom += f"IN DATABASE {identifier(database)} " if database else ""
    blocks = (
        GUARDED.format(name=literal(name), custom="." in name, order=whom + assignment(name, value))
        for name, value in settings.items()
        if catalog_file.is_setting(name)
    )
    return "".join(f"DO {literal(block)};\n" for block in blocks)


def application(source: Inventory, roles: Collection[str], *likely: str) -> str:
    """Return which of some roles the application had at the source; nothing if none stands out."""
    at_home = [role for role in roles if f"SCHEMA {role}" in source.objects]
    named = [role for role in likely if role in roles][:1]
    return next((found[0] for found in (named, at_home, [*roles]) if len(found) == 1), "")


def carried(
    source: Inventory, former: str, owner: str, database: str, declared: Collection[str]
) -> str:
    """Return SQL that gives the owner's accounts those of the ``former`` role's sessions.

    The ``declared`` ones are the database's already. The schema that was "$user" stays in the path.
    """
    own, before = source.settings.get(former, {}) if former else {}, source.settings_of(former)
    found = {name: value for name, value in before.items() if name in own or name not in declared}
    path = unlisted(before.get("search_path", "$user, public"))
    if former != owner and f"SCHEMA {former}" in source.objects and "$user" in path:
        found["search_path"] = listed(former if one == "$user" else one for one in path)
    accounts = (owner, suffixed(owner, SECOND), suffixed(owner, READER))
    return "".join(given(role, database, found) for role in accounts)
