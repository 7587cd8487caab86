"""Databases, roles and slots brought to what is declared, on the primary. Nothing is dropped."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import extensions, role_settings, slots, state
from citadelle.databases.state import DATABASE, ROLE, SLOT, Difference, Key, Spec, State
from citadelle.deploy import render
from citadelle.model.catalog import (
    DBA,
    DBA_POWERS,
    Database,
    Extension,
    Pairs,
    Profile,
    Role,
    Slot,
    refusal,
)
from citadelle.model.parsing import locales
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology

TRIED = "DATABASE template1"
# For a cluster that is older than the image's locales: its template0 has none of them.
COLLATIONS = """
SELECT pg_import_system_collations('pg_catalog')
WHERE NOT EXISTS (SELECT FROM pg_collation WHERE collname = 'fr_FR.utf8');
"""


def look(topology: Topology, leader: str) -> State:
    """Return what the primary has."""
    return State.parse(run_sql(topology, leader, state.QUERY))


def check(topology: Topology, leader: str, *, new_image: bool = False) -> None:
    """Raise CitadelleError, with each line at fault, for what PostgreSQL would refuse.

    Nothing is changed. With ``new_image``, extensions are not judged: the next image may have them.
    """
    s, found = topology.settings, look(topology, leader)
    problems = [*state.conflicts(s, found)]
    changed = {one.key for one in state.differences(topology, found)}
    databases = [one for one in s.catalog.databases if (DATABASE, one.name) in changed]
    if not new_image and any(one.extensions for one in databases):
        known = extensions.available(topology, leader)
        problems += [
            refusal(e.line, f"pas d'extension {e.name} ici : PG_EXTENSIONS ajoute celles de Debian")
            for one in databases
            for e in one.extensions
            if e.name not in known
        ]
    trials: dict[Database | Role, str] = {
        **{one: _trial(one, new=one.name not in found.databases) for one in databases},
        **{
            r: _settings(TRIED, r.settings, ())
            for r in s.catalog.roles
            if r.group or (ROLE, r.name) in changed
        },
    }
    for one, trial in trials.items():
        if trial:
            try:
                run_sql(topology, leader, f"BEGIN;\n{trial}ROLLBACK;")
            except CitadelleError as error:
                problems.append(_refused(one, error))
    if problems:
        raise CitadelleError("\n".join(problems))


def _trial(one: Database, *, new: bool) -> str:
    sql = _settings(TRIED, one.settings, ())
    if new and one.locale not in ("", "C", "C.UTF-8"):
        sql += "SET LOCAL icu_validation_level = error; CREATE SCHEMA IF NOT EXISTS citadelle;\n"
        sql += f"CREATE COLLATION citadelle.essai (provider = icu, locale = '{one.locale}');\n"
    return sql


def _refused(one: Database | Role, error: CitadelleError) -> str:
    reason = str(error).partition("ERROR:")[2].partition("CONTEXT:")[0] or str(error)
    return refusal(one.line, f"PostgreSQL refuse « {one.name} » : {' '.join(reason.split())}")


def ensure(topology: Topology, leader: str, tell: Callable[[str], None] = lambda _: None) -> bool:
    """Write what differs; return whether anything did. What needs a restart first is left.

    Raises:
        CitadelleError: for the databases that PostgreSQL refused, once the others are done.
    """
    s, found = topology.settings, look(topology, leader)
    if not (differences := {one.key: one for one in state.differences(topology, found)}):
        return False
    if problems := [*state.conflicts(s, found)]:
        raise CitadelleError("\n".join(problems))
    run = partial(run_sql, topology, leader)
    databases = [one for one in s.catalog.databases if (DATABASE, one.name) in differences]
    holders = dict.fromkeys(name for one in s.catalog.databases for name in state.holders(s, one))
    roles = [*(role.name for role in s.catalog.roles), *holders]
    run("".join(f"CREATE ROLE {identifier(name)};\n" for name in roles if name not in found.roles))
    for one in databases:
        tell(one.name)
        try:
            before = differences[DATABASE, one.name].before
            _database(topology, leader, one, before, new=one.name not in found.databases)
        except CitadelleError as error:
            problems.append(_refused(one, error))
    settings = (_role_settings(s, one, found.roles) for one in differences.values())
    run("".join((*settings, *_others(differences.values(), record=not problems))))
    for one in s.catalog.databases if found.logical and not problems else ():
        for slot in (slot for slot in one.slots if (SLOT, slot.name) in differences):
            tell(f"slot {slot.name}")
            _slot(topology, leader, slot, differences[SLOT, slot.name], slot.name in found.slots)
    if problems:
        raise CitadelleError("\n".join(problems))
    return True


def again(topology: Topology, leader: str, one: Database) -> None:
    """Set up one database that has been replaced, whatever else differs or is in conflict."""
    s, found = topology.settings, look(topology, leader)
    holders = {*state.holders(s, one)} - found.roles.keys()
    run_sql(topology, leader, "".join(f"CREATE ROLE {identifier(name)};\n" for name in holders))
    _database(topology, leader, one, found.applied.get((DATABASE, one.name), {}), new=False)


def _slot(topology: Topology, leader: str, slot: Slot, one: Difference, there: bool) -> None:
    if unread := not there or one.before == state.CREATING:
        run_sql(topology, leader, _recorded(one.key, state.CREATING))
    slots.create(topology, leader, one.now["database"], slot, unread=unread)
    run_sql(topology, leader, _recorded(one.key, one.now))


def creation(s: Settings, one: Database) -> str:
    """Return SQL that makes a database, empty and closed to all.

    A language sorts by ICU, whose version is noted: `invoke doctor` says when it changes.
    """
    encoding = one.encoding or "UTF8"
    locale = one.locale or s.app_locale
    if locale == "C" or encoding == "SQL_ASCII" or (locale == "C.UTF-8" and encoding != "UTF8"):
        order, letters = "libc", "C"
    elif locale == "C.UTF-8":
        order, letters = "builtin BUILTIN_LOCALE 'C.UTF-8'", locale
    else:
        order, letters = f"icu ICU_LOCALE '{locale}'", locales.letters(encoding)
    collate = one.lc_collate or letters
    order = f"LOCALE_PROVIDER {'libc' if one.lc_collate else order} LC_COLLATE '{collate}'"
    order += f" LC_CTYPE '{one.lc_ctype or collate}'"
    name = identifier(one.name)
    return (
        f"CREATE DATABASE {name} TEMPLATE template0 ENCODING '{encoding}' {order};\n"
        f"REVOKE ALL ON DATABASE {name} FROM PUBLIC;\n"
    )


def _database(topology: Topology, leader: str, one: Database, before: Spec, *, new: bool) -> None:
    s, key = topology.settings, (DATABASE, one.name)
    inside = partial(run_sql, topology, leader, database=one.name, seconds=CHECKPOINT_SECONDS)
    if new:
        sql = creation(s, one) + _recorded(key, {"owner": one.owner})
        run_sql(topology, leader, sql, seconds=CHECKPOINT_SECONDS)
    former = [name for name, _ in before.get("settings", ())]
    settings = _settings(f"DATABASE {identifier(one.name)}", one.settings, former)
    accounts = s.catalog.accounts(Role(one.owner))
    settings += role_settings.overridden(accounts, _changed(before, one.settings), one.name)
    sql = render.template("postgresql/base.sql.j2", s=s, d=one, settings=settings)
    for profile in state.profiles(s, one):
        sql += granted(one.owner, one.holder(profile), profile)
    sql += COLLATIONS if new else ""
    if DBA in state.holders(s, one):
        sql += render.template("postgresql/dba.sql.j2", d=one)
    oid = inside(f"{sql}\nSELECT oid FROM pg_database WHERE datname = current_database();")
    if wanted := [*one.extensions, *([Extension("postgres_fdw")] if one.servers else [])]:
        if not _possible(topology, leader, wanted):
            return
        there = extensions.create(topology, leader, one.name, one.owner, wanted)
        for moved in (e for e in wanted if e.schema not in ("", there[e.name])):
            raise CitadelleError(f"{moved.name} est, et reste, dans le schéma {there[moved.name]}")
    if one.slots or one.servers:
        relay = topology.address("import", "pg")
        inside(render.template("postgresql/acces.sql.j2", d=one, relay=relay))
    spec = state.spec(topology, one, int(oid.split()[-1]))
    run_sql(topology, leader, _recorded(key, spec))


def _possible(topology: Topology, leader: str, wanted: Iterable[Extension]) -> bool:
    """Tell whether the primary has the image, and has started with the settings, that they need."""
    names = {one.name for one in wanted}
    if not names <= {*extensions.available(topology, leader)}:
        return False
    restart = "SELECT name FROM pg_settings WHERE name = 'cron.database_name' AND setting = {};"
    return all(
        run_sql(topology, leader, restart.format(literal(one.name))).strip()
        for one in topology.settings.catalog.having("pg_cron")
        if "pg_cron" in names
    )


def rights(owner: str, role: str, *, writes: bool) -> str:
    """Return SQL that lets a role read, or write, all that an owner has and will have."""
    return render.template("postgresql/droits.sql.j2", owner=owner, role=role, writes=writes)


def granted(owner: str, role: str, profile: Profile) -> str:
    """Return SQL that gives a role a profile's rights in the current database."""
    if profile is not Profile.CONNECT:
        return rights(owner, role, writes=profile is Profile.WRITE)
    order = "'GRANT CONNECT, TEMPORARY ON DATABASE %I TO %I'"
    return f"SELECT format({order}, current_database(), {literal(role)}) \\gexec\n"


def _settings(whose: str, settings: Pairs, former: Iterable[str]) -> str:
    sql = "".join(f"ALTER {whose} RESET {identifier(name)};\n" for name in former)
    return sql + "".join(f"ALTER {whose} {role_settings.assignment(*one)}" for one in settings)


def _changed(before: Spec, settings: Pairs) -> list[str]:
    """Return the settings that the operator has changed; none of a first declaration."""
    known = dict(before.get("settings", ()))
    return [name for name, value in settings if "sql" in before and known.get(name) != value]


def _role_settings(s: Settings, one: Difference, there: Collection[str]) -> str:
    """Return SQL that sets them, for an owner's other accounts too."""
    role, former = one.key[1], [name for name, _ in one.before.get("settings", ())]
    accounts = {role, *(name for name in s.catalog.accounts(Role(role)) if name in there)}
    orders = (
        _settings(f"ROLE {identifier(n)}", one.now.get("settings", ()), former) for n in accounts
    )
    hiding = role_settings.overridden(accounts, _changed(one.before, one.now.get("settings", ())))
    return f"BEGIN;\n{''.join(orders)}{hiding}COMMIT;\n" if one.key[0] == ROLE and one.now else ""


def _others(differences: Iterable[Difference], *, record: bool) -> Iterator[str]:
    """Yield the SQL of roles, and of what is no longer declared.

    Without ``record``, a database may be missing: who acts as its owner is gone through again.
    """
    for one in differences:
        if one.key[0] == ROLE and one.now:
            now, before = defaultdict(str, one.now), defaultdict(str, one.before)
            values = {"role": one.key[1], "now": now, "before": before}
            yield render.template("postgresql/role.sql.j2", **values)
            # Even for a NOINHERIT role, which could not connect otherwise.
            yield from (
                f"GRANT {identifier(name)} TO {identifier(one.key[1])} WITH INHERIT TRUE;\n"
                for name in now["member_of"]
                if name.endswith(f":{Profile.CONNECT}")
            )
            if {"ldap", "dba"} & {*one.now, *one.before}:
                yield render.template("postgresql/personne.sql.j2", **values, powers=DBA_POWERS)
            yield _recorded(one.key, one.now if record else one.now | {"sql": ""})
        elif not one.now:
            yield forgetting(one.key)


def _recorded(key: Key, spec: Spec) -> str:
    row = ", ".join(map(literal, (*key, json.dumps(spec))))
    return (
        f"INSERT INTO citadelle.declared VALUES ({row}) "  # noqa: S608  # literals
        "ON CONFLICT (kind, name) DO UPDATE SET spec = excluded.spec;\n"
    )


def forgetting(key: Key) -> str:
    """Return SQL after which a database or a slot that is absent has not vanished: it is made."""
    return (
        f"DELETE FROM citadelle.declared WHERE (kind, name) = ({', '.join(map(literal, key))});\n"  # noqa: S608  # literals
    )
