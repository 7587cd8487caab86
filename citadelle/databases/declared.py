"""Reconcile the primary's databases, roles and slots with their declaration. Nothing is dropped."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import printable
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import (
    every_database,
    exposed_secrets,
    extensions,
    kept_databases,
    replica_identity,
    role_settings,
    slots,
    state,
)
from citadelle.databases.state import DATABASE, ROLE, SLOT, Difference, Key, Spec, State
from citadelle.deploy import render
from citadelle.model.catalog import (
    DBA,
    DBA_PREDEFINED_ROLES,
    FILE,
    Database,
    Extension,
    Pairs,
    Profile,
    Role,
    Slot,
    refusal,
)
from citadelle.model.catalog.secret_settings import MASK
from citadelle.model.parsing import locales
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology

TRIAL_TARGET = "DATABASE template1"
PUBLICATIONS = "SELECT pubname FROM pg_publication;"
SHOWN_TABLES = 20
# A cluster created before the image had these locales lacks their collations in template0.
COLLATIONS = """
SELECT pg_import_system_collations('pg_catalog')
WHERE NOT EXISTS (SELECT FROM pg_collation WHERE collname = 'fr_FR.utf8');
"""
CLOSE = r"""
SELECT format('ALTER DATABASE %I ALLOW_CONNECTIONS true CONNECTION LIMIT 0', datname)
FROM pg_database WHERE datname = {} AND NOT datallowconn \gexec
"""
LOCK = r"""
SELECT format('ALTER ROLE %I {}', rolname) FROM pg_authid
WHERE rolname = {} AND rolpassword IS NOT NULL \gexec
"""


class RefusedError(CitadelleError):
    """Some declarations cannot be applied, which does not keep the cluster from serving."""


def observe(topology: Topology, leader: str) -> State:
    """Return the primary's current databases, roles and slots."""
    return State.parse(run_sql(topology, leader, state.QUERY))


def check(topology: Topology, leader: str, *, new_image: bool = False) -> None:
    """Raise CitadelleError, naming each line at fault, for declarations that PostgreSQL rejects.

    Nothing is changed. With ``new_image``, extensions are not checked: that image may have them.
    """
    s, found = topology.settings, observe(topology, leader)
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
    existing = (one for one in databases if found.databases.get(one.name, {}).get("open"))
    problems += [text for one in existing for text in _breaking_slots(topology, leader, one)]
    trials: dict[Database | Role, str] = {
        **{one: _trial_sql(one, new=one.name not in found.databases) for one in databases},
        **{
            r: _settings_trial_sql(r.settings)
            for r in s.catalog.roles
            if r.group or (ROLE, r.name) in changed
        },
    }
    for one, trial in trials.items():
        if trial:
            try:
                run_sql(topology, leader, f"BEGIN;\n{trial}ROLLBACK;")
            except CitadelleError as error:
                problems.append(_rejection(one, error))
    if problems:
        raise CitadelleError("\n".join(problems))


def _breaking_slots(topology: Topology, leader: str, database: Database) -> Iterator[str]:
    """Yield a refusal for each new publication under which some table could not be updated."""
    if not (wanted := [slot for slot in database.slots if slot.all_tables]):
        return
    published = run_sql(topology, leader, PUBLICATIONS, database=database.name).splitlines()
    new = [slot for slot in wanted if slot.name not in published]
    tables = replica_identity.unusable(topology, leader, database.name) if new else []
    if not tables:
        return
    shown = ", ".join(tables[:SHOWN_TABLES])
    if len(tables) > SHOWN_TABLES:
        shown += f" et {quantity(len(tables) - SHOWN_TABLES, 'autre')}"
    for slot in new:
        text = (
            f"avec all_tables, le slot {slot.name} ferait échouer UPDATE et DELETE sur {shown}. "
            "Donnez-leur une clé primaire ou REPLICA IDENTITY FULL, ou créez votre propre "
            "publication"
        )
        yield printable(refusal(slot.line, text))


def accepts(topology: Topology, leader: str, settings: Pairs) -> bool:
    """Tell whether PostgreSQL accepts these settings for a role or a database."""
    try:
        if settings:
            run_sql(topology, leader, f"BEGIN;\n{_settings_trial_sql(settings)}ROLLBACK;")
    except CitadelleError:
        return False
    return True


def _settings_trial_sql(settings: Pairs) -> str:
    return "".join(role_settings.alter_sql(TRIAL_TARGET, name, value) for name, value in settings)


def _trial_sql(one: Database, *, new: bool) -> str:
    sql = _settings_trial_sql(one.settings)
    if new and one.locale not in ("", "C", "C.UTF-8"):
        sql += "SET LOCAL icu_validation_level = error; CREATE SCHEMA IF NOT EXISTS citadelle;\n"
        sql += f"CREATE COLLATION citadelle.essai (provider = icu, locale = '{one.locale}');\n"
    return sql


def _rejection(one: Database | Role, error: CitadelleError) -> str:
    reason = str(error).partition("ERROR:")[2].partition("CONTEXT:")[0] or str(error)
    return refusal(one.line, f"PostgreSQL refuse « {one.name} » : {' '.join(reason.split())}")


def ensure(
    topology: Topology,
    leader: str,
    report: Callable[[str], None] = lambda _: None,
    *,
    despite_conflicts: bool = False,
    starting: bool = False,
) -> bool:
    """Apply the differences, except those that await a restart; return whether there were any.

    While the cluster is ``starting``, new slots await the synchronous standby that is to copy them.

    Raises:
        RefusedError: for the databases that PostgreSQL rejected, after the others are done.
    """
    s, found = topology.settings, observe(topology, leader)
    if not (differences := {one.key: one for one in state.differences(topology, found)}):
        return False
    problems = [] if despite_conflicts else [*state.conflicts(s, found)]
    if problems:
        raise RefusedError("\n".join(problems))
    run = partial(run_sql, topology, leader)
    databases = [one for one in s.catalog.databases if (DATABASE, one.name) in differences]
    existing = [one.name for one in databases if one.name in found.databases]
    kept_databases.reopen_returned(topology, leader, existing)
    holders = dict.fromkeys(
        name for one in s.catalog.databases for name in state.group_roles(s, one)
    )
    roles = [*(role.name for role in s.catalog.roles), *holders]
    sql = "".join(f"CREATE ROLE {identifier(name)};\n" for name in roles if name not in found.roles)
    # A database that is declared closed stays so, but upgrades and base.sql need to enter it.
    run(sql + "".join(CLOSE.format(literal(d.name)) for d in databases if not d.connection_limit))
    unread = every_database.read(every_database.on_node(topology, leader), only=existing).unread
    problems += map(str, unread)
    unusable = {one.name for one in unread}
    for one in (one for one in databases if one.name not in unusable):
        report(one.name)
        try:
            before = differences[DATABASE, one.name].before
            _apply_database(topology, leader, one, before, found)
        except CitadelleError as error:
            problems.append(_rejection(one, error))
    settings = (_role_settings_sql(s, one, found.roles) for one in differences.values())
    sql = "".join((*settings, *_roles_sql(differences.values(), record=not problems)))
    problems += _apply_roles(run, sql)
    with_slots = found.logical and (found.synchronous or not starting) and not problems
    for one in s.catalog.databases if with_slots else ():
        for slot in (slot for slot in one.slots if (SLOT, slot.name) in differences):
            report(f"slot {slot.name}")
            _apply_slot(
                topology, leader, slot, differences[SLOT, slot.name], slot.name in found.slots
            )
    if problems:
        raise RefusedError("\n".join(problems))
    return True


def _apply_roles(run: Callable[[str], str], sql: str) -> list[str]:
    """Run the SQL of the roles, and return PostgreSQL's refusal if there is one."""
    try:
        run(sql)
    except CitadelleError as error:
        if reason := " ".join(str(error).partition("ERROR:")[2].partition("CONTEXT:")[0].split()):
            return [f"{FILE} : PostgreSQL refuse un rôle : {reason}"]
        raise
    return []


def reapply(topology: Topology, leader: str, one: Database) -> None:
    """Reapply the declaration of a replaced database, ignoring other differences and conflicts."""
    s, found = topology.settings, observe(topology, leader)
    holders = {*state.group_roles(s, one)} - found.roles.keys()
    run_sql(topology, leader, "".join(f"CREATE ROLE {identifier(name)};\n" for name in holders))
    _apply_database(topology, leader, one, found.applied.get((DATABASE, one.name), {}), found)
    exposed_secrets.remove(topology, leader)


def _apply_slot(topology: Topology, leader: str, slot: Slot, one: Difference, there: bool) -> None:
    if unread := not there or one.before == state.CREATING:
        run_sql(topology, leader, record_sql(one.key, state.CREATING))
    slots.create(topology, leader, one.now["database"], slot, unread=unread)
    run_sql(topology, leader, record_sql(one.key, one.now))


def creation_sql(s: Settings, one: Database) -> str:
    """Return SQL that creates an empty database, with no privilege for PUBLIC.

    A language locale sorts with ICU, whose version is recorded: `invoke doctor` reports a change.
    """
    encoding = one.encoding or "UTF8"
    locale = one.locale or s.app_locale
    if locale == "C" or encoding == "SQL_ASCII" or (locale == "C.UTF-8" and encoding != "UTF8"):
        order, letters = "libc", "C"
    elif locale == "C.UTF-8":
        order, letters = "builtin BUILTIN_LOCALE 'C.UTF-8'", locale
    else:
        order, letters = f"icu ICU_LOCALE '{locale}'", locales.default_ctype(encoding)
    collate = one.lc_collate or letters
    order = f"LOCALE_PROVIDER {'libc' if one.lc_collate else order} LC_COLLATE '{collate}'"
    order += f" LC_CTYPE '{one.lc_ctype or collate}'"
    name = identifier(one.name)
    return (
        f"CREATE DATABASE {name} TEMPLATE template0 ENCODING '{encoding}' {order};\n"
        f"REVOKE ALL ON DATABASE {name} FROM PUBLIC;\n"
    )


def _apply_database(
    topology: Topology, leader: str, database: Database, before: Spec, observed: State
) -> None:
    """Apply what has changed since ``before``; what was changed by hand stays."""
    settings = topology.settings
    key = (DATABASE, database.name)
    existing = observed.databases.get(database.name, {})
    inside = partial(run_sql, topology, leader, database=database.name, seconds=CHECKPOINT_SECONDS)
    if not existing:
        sql = creation_sql(settings, database) + record_sql(key, {"owner": database.owner})
        run_sql(topology, leader, sql, seconds=CHECKPOINT_SECONDS)
    # A database of the same name, as after a restore, has received nothing yet.
    applied = "sql" in before and before.get("oid") == existing.get("oid")
    settings_sql = _database_settings_sql(settings, database, before, applied=applied)
    sql = render.template(
        "postgresql/base.sql.j2", s=settings, d=database, settings=settings_sql, applied=applied
    )
    for profile in state.profiles(settings, database):
        role = database.group_role(profile)
        known = applied and profile in before.get("profiles", ()) and role in observed.roles
        sql += profile_grants_sql(database.owner, role, profile, connect=not known)
    if not existing:
        sql += COLLATIONS
    if DBA in state.group_roles(settings, database):
        sql += render.template("postgresql/dba.sql.j2", d=database)
    oid = inside(f"{sql}\nSELECT oid FROM pg_database WHERE datname = current_database();")
    wanted = list(database.extensions)
    if database.servers:
        wanted.append(Extension("postgres_fdw"))
    if wanted:
        if not _can_install(topology, leader, wanted):
            return
        _create_extensions(topology, leader, database, wanted)
    if database.slots or database.servers:
        # A first start has made no `check`, and an extension may have brought such a table.
        if refusals := [*_breaking_slots(topology, leader, database)]:
            raise CitadelleError(refusals[0])
        relay = topology.address("import", "pg")
        inside(render.template("postgresql/acces.sql.j2", d=database, relay=relay))
    spec = state.spec(topology, database, int(oid.split()[-1]))
    run_sql(topology, leader, record_sql(key, spec))


def _create_extensions(
    topology: Topology, leader: str, database: Database, wanted: list[Extension]
) -> None:
    """Create the extensions; raise CitadelleError for one that is already in another schema."""
    schemas = extensions.create(topology, leader, database.name, database.owner, wanted)
    for extension in wanted:
        schema = schemas[extension.name]
        if extension.schema not in ("", schema):
            raise CitadelleError(f"{extension.name} est, et reste, dans le schéma {schema}")


def _database_settings_sql(
    settings: Settings, database: Database, before: Spec, *, applied: bool
) -> str:
    target = f"DATABASE {identifier(database.name)}"
    former_settings = before.get("settings", ())
    sql = _settings_sql(target, database.settings, former_settings, everything=not applied)
    former_limit = int(before.get("connection_limit", -1)) if applied else -1
    if database.connection_limit != former_limit:
        sql += f"ALTER {target} CONNECTION LIMIT {database.connection_limit};\n"
    accounts = settings.catalog.accounts(Role(database.owner))
    changed = _changed(before, database.settings)
    return sql + role_settings.reset_overrides_sql(accounts, changed, database.name)


def _can_install(topology: Topology, leader: str, wanted: Iterable[Extension]) -> bool:
    """Tell whether the primary runs with the image and the settings that these extensions need."""
    names = {one.name for one in wanted}
    if not names <= {*extensions.available(topology, leader)}:
        return False
    restart = "SELECT name FROM pg_settings WHERE name = 'cron.database_name' AND setting = {};"
    return all(
        run_sql(topology, leader, restart.format(literal(one.name))).strip()
        for one in topology.settings.catalog.having("pg_cron")
        if "pg_cron" in names
    )


def grants_sql(owner: str, role: str, *, writes: bool, connect: bool = True) -> str:
    """Return SQL that lets a role read, or also write, an owner's present and future objects.

    Without ``connect``, the role's privileges on the database itself are left as they are.
    """
    values = {"owner": owner, "role": role, "writes": writes, "connect": connect}
    return render.template("postgresql/droits.sql.j2", **values)


def profile_grants_sql(owner: str, role: str, profile: Profile, *, connect: bool = True) -> str:
    """Return SQL that grants a role the privileges of a profile in the current database."""
    if profile is not Profile.CONNECT:
        return grants_sql(owner, role, writes=profile is Profile.WRITE, connect=connect)
    if not connect:
        return ""
    order = "'GRANT CONNECT, TEMPORARY ON DATABASE %I TO %I'"
    return f"SELECT format({order}, current_database(), {literal(role)}) \\gexec\n"


def _settings_sql(target: str, settings: Pairs, former: Pairs, *, everything: bool = False) -> str:
    """Return SQL that goes from the ``former`` settings to these; or that sets ``everything``."""
    old = dict(former)
    new = dict(settings)
    sql = "".join(f"ALTER {target} RESET {identifier(name)};\n" for name in old if name not in new)
    for name, value in new.items():
        if MASK.fullmatch(value):  # sessions get a secret from a file
            continue
        if everything or (name, value) not in old.items():
            sql += role_settings.alter_sql(target, name, value)
    return sql


def _changed(before: Spec, settings: Pairs) -> list[str]:
    """Return the names of the settings that the operator changed; none on a first declaration."""
    known = dict(before.get("settings", ()))
    return [name for name, value in settings if "sql" in before and known.get(name) != value]


def _role_settings_sql(s: Settings, one: Difference, there: Collection[str]) -> str:
    """Return SQL that applies a role's settings; its extra accounts get them, and its lock."""
    role, former = one.key[1], one.before.get("settings", ())
    accounts = {role, *(name for name in s.catalog.accounts(Role(role)) if name in there)}
    orders = (
        _settings_sql(f"ROLE {identifier(n)}", one.now.get("settings", ()), former)
        for n in accounts
    )
    sql = "".join(orders) + role_settings.reset_overrides_sql(
        accounts, _changed(one.before, one.now.get("settings", ()))
    )
    if (locked := one.now.get("locked")) != one.before.get("locked"):
        word = "NOLOGIN" if locked else "LOGIN"
        sql += "".join(LOCK.format(word, literal(name)) for name in sorted(accounts - {role}))
    return f"BEGIN;\n{sql}COMMIT;\n" if one.key[0] == ROLE and one.now else ""


def _roles_sql(differences: Iterable[Difference], *, record: bool) -> Iterator[str]:
    """Yield SQL that updates the roles and forgets what is no longer declared.

    Without ``record``, a database may be missing, so the roles are recorded as incomplete: the next
    run processes again those that act as its owner.
    """
    for difference in differences:
        kind, name = difference.key
        if not difference.now:
            yield forget_sql(difference.key)
        elif kind == ROLE:
            values = {
                "role": name,
                "now": defaultdict(str, difference.now),
                "before": defaultdict(str, difference.before),
            }
            yield render.template("postgresql/role.sql.j2", **values)
            if {"ldap", "dba"} & {*difference.now, *difference.before}:
                yield render.template(
                    "postgresql/personne.sql.j2", **values, powers=DBA_PREDEFINED_ROLES
                )
            recorded = difference.now if record else difference.now | {"sql": ""}
            yield record_sql(difference.key, recorded)


def record_sql(key: Key, spec: Spec) -> str:
    """Return SQL that records a spec as applied."""
    row = ", ".join(map(literal, (*key, json.dumps(spec))))
    return (
        f"INSERT INTO citadelle.declared VALUES ({row}) "  # noqa: S608  # literals
        "ON CONFLICT (kind, name) DO UPDATE SET spec = excluded.spec;\n"
    )


def forget_sql(key: Key) -> str:
    """Return SQL that deletes a record, so that an absent database or slot may be created again."""
    return (
        f"DELETE FROM citadelle.declared WHERE (kind, name) = ({', '.join(map(literal, key))});\n"  # noqa: S608  # literals
    )
