"""Carry the session settings of an application's role from its source server to this cluster."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from citadelle.databases.comparison import Inventory
from citadelle.model.catalog import catalog_file
from citadelle.model.parsing import locales
from citadelle.model.parsing.quoting import (
    LISTS,
    format_list,
    identifier,
    literal,
    parse_list,
    suffixed,
)
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX

# Applies only settings that any role may set itself. The comparison reports the rejected ones.
GUARDED = """BEGIN
  IF coalesce((SELECT context = 'user' FROM pg_settings WHERE lower(name) = {name}), {custom}) THEN
    {order}
  END IF;
EXCEPTION WHEN OTHERS THEN NULL; END"""
# These are skipped: until a library is loaded, PostgreSQL cannot tell that a setting needs a
# superuser.
LIBRARIES = (
    r"(postgis|pl(perl|python|tcl|v8|r|sh|lua)\w*|plpgsql|auto_explain|pg(?!_trgm|rst)\w+|anon)\."
)
# Selects a role's global settings and its per-database settings.
OF_ROLE = """
SELECT coalesce(json_agg(json_build_array(datname, setconfig)), '[]')
FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase
WHERE setrole = (SELECT oid FROM pg_roles WHERE rolname = {});
"""
RESET_OVERRIDES = r"""
SELECT format('ALTER ROLE %I IN DATABASE %I RESET %I', rolname, datname, {})
FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase JOIN pg_roles r ON r.oid = setrole
WHERE rolname = {} {} \gexec
"""


def parse(setconfig: Collection[str]) -> dict[str, str]:
    """Parse pg_db_role_setting.setconfig, normalizing the values like those of a dump."""
    pairs = (one.partition("=") for one in setconfig)
    return {n.lower(): format_list(parse_list(v)) if n in LISTS else v for n, _, v in pairs}


def assignment(name: str, value: str) -> str:
    """Return the SET clause of an ALTER ROLE or ALTER DATABASE."""
    items = parse_list(value) if name in LISTS else [value]
    return f"SET {identifier(name)} = {', '.join(map(literal, items))};\n"


def portable(settings: Mapping[str, str], encoding: str = "") -> dict[str, str]:
    """Return another server's settings that may be set here, mapped to the image's locales."""
    return {
        name: here
        for name, value in settings.items()
        if catalog_file.is_setting(name) and not re.match(LIBRARIES, name)
        if (here := _locale(value, encoding) if name.startswith("lc_") else value) or not value
    }


def _locale(value: str, encoding: str) -> str:
    return locales.libc(value, encoding) or locales.libc(
        locales.icu(value).replace("-", "_"), encoding
    )


def reset_overrides_sql(roles: Collection[str], names: Collection[str], database: str = "") -> str:
    """Return SQL that resets the roles' per-database values, which would override a new value."""
    where = f"AND datname = {literal(database)}" if database else ""
    return "".join(
        RESET_OVERRIDES.format(literal(name), literal(role), where)
        for role in roles
        for name in names
    )


def apply_sql(role: str, database: str | None, settings: Mapping[str, str]) -> str:
    """Return SQL that applies settings from elsewhere to a role, if that role exists."""
    whom = f"ALTER ROLE {identifier(role)} "
    whom += f"IN DATABASE {identifier(database)} " if database else ""
    blocks = (
        GUARDED.format(name=literal(name), custom="." in name, order=whom + assignment(name, value))
        for name, value in portable(settings).items()
    )
    return "".join(f"DO {literal(block)};\n" for block in blocks)


def application_role(source: Inventory, roles: Collection[str], *likely: str) -> str:
    """Return the role that the application used at the source, or "" if that is ambiguous."""
    at_home = [role for role in roles if f"SCHEMA {role}" in source.objects]
    named = [role for role in likely if role in roles][:1]
    return next((found[0] for found in (named, at_home, [*roles]) if len(found) == 1), "")


def carry_over_sql(
    source: Inventory, former: str, owner: str, database: str, declared: Collection[str]
) -> str:
    """Return SQL that gives the owner's accounts the session settings of the ``former`` role.

    The ``declared`` settings are already set on the database. The schema that "$user" stood for
    stays in the search path.
    """
    own, before = source.settings.get(former, {}) if former else {}, source.settings_of(former)
    found = {name: value for name, value in before.items() if name in own or name not in declared}
    path = parse_list(before.get("search_path", "$user, public"))
    if former != owner and f"SCHEMA {former}" in source.objects and "$user" in path:
        found["search_path"] = format_list(former if one == "$user" else one for one in path)
    accounts = (owner, suffixed(owner, SECOND_SUFFIX), suffixed(owner, READER_SUFFIX))
    return "".join(apply_sql(role, database, found) for role in accounts)
