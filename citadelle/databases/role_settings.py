"""Carry the session settings of an application's role from its source server to this cluster."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from citadelle.databases.comparison import Inventory
from citadelle.model.catalog import catalog_file
from citadelle.model.catalog.secret_settings import may_hold_key, revealed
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
UNLOGGED = (
    "SET track_activities = off; SET log_min_duration_statement = -1; SET pgaudit.log = 'none';\n"
)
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
    """Return the SET statement of a setting."""
    items = parse_list(value) if name in LISTS else [revealed(value)]
    return f"SET {identifier(name)} = {', '.join(map(literal, items))};\n"


def alter_sql(target: str, name: str, value: str) -> str:
    """Return SQL that gives a setting to a target, such as ``ROLE x``."""
    return "".join(_alteration(target, name, value))


def _alteration(target: str, name: str, value: str) -> tuple[str, str]:
    """Return what must run first, and the ALTER; the audit trail gets the ALTER, but no key."""
    if not may_hold_key(name, value):
        return "", f"ALTER {target} {assignment(name, value)}"
    hidden = f"{UNLOGGED}{assignment(name, value)}RESET pgaudit.log;\n"
    return hidden, f"ALTER {target} SET {identifier(name)} FROM CURRENT;\n"


def portable(settings: Mapping[str, str], encoding: str = "") -> dict[str, str]:
    """Return another server's settings that may be set here, mapped to the image's locales."""
    return {
        name: here
        for name, value in settings.items()
        if catalog_file.is_setting(name) and not re.match(LIBRARIES, name)
        if (here := _locale(value, encoding) if name.startswith("lc_") else value) or not value
    }


def _locale(value: str, encoding: str) -> str:
    own = (name for name in locales.SHIPPED if locales.libc(value, name) == value)
    encoding = encoding or next(own, "")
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
    target = f"ROLE {identifier(role)}"
    target += f" IN DATABASE {identifier(database)}" if database else ""
    sql = ""
    for name, value in portable(settings).items():
        first, order = _alteration(target, name, value)
        block = GUARDED.format(name=literal(name), custom="." in name, order=order)
        sql += f"{first}DO {literal(block)};\n"
    return sql


def application_role(source: Inventory, roles: Collection[str], *likely: str) -> str:
    """Return the role that the application used at the source, or "" if that is ambiguous."""
    at_home = [role for role in roles if f"SCHEMA {role}" in source.objects]
    named = [role for role in likely if role in roles][:1]
    return next((found[0] for found in (named, at_home, [*roles]) if len(found) == 1), "")


def carried(
    source: Inventory, former: str, owner: str, declared: Collection[str]
) -> dict[str, str]:
    """Return the settings that the owner needs for its sessions to be those of the ``former`` role.

    The ``declared`` settings are already set on the database. The schema that "$user" stood for
    stays in the search path.
    """
    own, before = source.settings.get(former, {}) if former else {}, source.settings_of(former)
    found = {name: value for name, value in before.items() if name in own or name not in declared}
    path = parse_list(before.get("search_path", "$user, public"))
    if former != owner and f"SCHEMA {former}" in source.objects and "$user" in path:
        found["search_path"] = format_list(former if one == "$user" else one for one in path)
    return found


def carry_over_sql(owner: str, database: str, settings: Mapping[str, str]) -> str:
    """Return SQL that gives settings to each of the owner's accounts, in one database."""
    accounts = (owner, suffixed(owner, SECOND_SUFFIX), suffixed(owner, READER_SUFFIX))
    return "".join(apply_sql(role, database, settings) for role in accounts)
