"""Describe a changed fact: its effect, the SQL that undoes it and the line that declares it."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property
from zoneinfo import ZoneInfo

import yaml

from citadelle.base.progress import printable
from citadelle.databases import role_settings
from citadelle.databases.drift import internal
from citadelle.databases.drift.expected import Expected
from citadelle.databases.drift.live import EMPTY, GRANTABLE, Fact, Topic
from citadelle.databases.state import DATABASE, ROLE
from citadelle.model.catalog import DBA, LISTING_DATABASE, READ_ONLY, Profile, catalog_file, is_on
from citadelle.model.catalog.secret_settings import may_hold_key
from citadelle.model.drift import Drift, Effect, Repair
from citadelle.model.parsing.quoting import identifier, literal

DEFINITION, HIDDEN = "définition", "(valeur masquée)"
# An interrupted DROP DATABASE leaves this connection limit.
INVALID = "-2"
REVOKE_MEMBERSHIP = r"""
SELECT format('REVOKE {what}%I FROM %I GRANTED BY %I CASCADE', pg_get_userbyid(roleid),
  pg_get_userbyid(member), pg_get_userbyid(grantor)) FROM pg_auth_members
WHERE (pg_get_userbyid(member), pg_get_userbyid(roleid)) = ({role}, {group}) \gexec
"""
# The member's sessions then end (withdrawn_sessions.py). `up` may have yet to make the table.
NOTE_REVOKED = r"""
SELECT format('INSERT INTO citadelle.revoked VALUES (%L, %L) ON CONFLICT DO NOTHING', {}, {})
WHERE to_regclass('citadelle.revoked') IS NOT NULL \gexec
"""
# This makes a database's declaration pending, so that base.sql runs there again.
REAPPLY = "UPDATE citadelle.declared SET spec = jsonb_set(spec, '{sql}', '\"\"')"


def describe(fact: Fact, expected: Expected) -> Drift:
    """Return the drift of a fact whose live value is not the expected one."""
    changed = _Changed(fact, expected)
    drift = DESCRIBERS[fact.topic](changed)
    if changed.internal and drift.repair is not Repair.MANUAL:
        return replace(drift, repair=Repair.UP, declare="")
    return drift


@dataclass
class _Changed:
    fact: Fact
    expected: Expected

    @cached_property
    def found(self) -> str:
        return self.expected.live.facts.get(self.fact, "")

    @cached_property
    def wanted(self) -> str:
        return self.expected.facts.get(self.fact, "")

    @property
    def role(self) -> str:
        return identifier(self.fact.role) if self.fact.role else "PUBLIC"

    @property
    def internal(self) -> bool:
        """Whether the role or the object belongs to the cluster rather than to an application."""
        topic, role, place, _ = self.fact
        if topic in (Topic.OBJECT, Topic.OWNER, Topic.TRIGGER):
            return True
        if topic is Topic.GRANT and re.match(r"\w+ citadelle\b", place):
            return True
        return role in internal.roles(self.expected.s) if role else place in internal.DATABASES

    def drift(self, attribute: str, effect: Effect, undo: str, default: str = "non") -> Drift:
        """Return a drift of the fact's role, or else of its database or object."""
        topic, role, place, _ = self.fact
        kind = "object" if topic in (Topic.OBJECT, Topic.OWNER, Topic.GRANT) else "database"
        if role and topic not in (Topic.GRANT, Topic.DATABASE_GRANT):
            kind, place = "role", role
        values = (place, attribute, self.found or default, self.wanted or default)
        name, attribute, found, wanted = map(printable, values)
        return Drift(kind, name, attribute, found, wanted, effect, undo=undo)

    def declaration(self, key: str, value: object, *, database: str = "") -> str:
        """Return the line of databases.yml that gives a key this value; None removes the key."""
        name = database or self.fact.role
        spec = self.expected.specs.get((ROLE, name), {})
        if not (database or "sql" in spec):
            return ""
        section = "databases" if database else "roles"
        name = f"+{name}" if spec.get("group") and not database else name
        if value is None:
            return printable(f"ôtez « {key} » sous « {section}: {name}: »")
        return _line(section, name, {key: value})


def _line(section: str, name: str, keys: dict[str, object]) -> str:
    text = yaml.safe_dump({name: keys}, default_flow_style=True, allow_unicode=True, width=10**6)
    return printable(f"{section}: {text.strip()}")


def _presence(one: _Changed, missing: Effect = Effect.CLOSES) -> Effect:
    """Return the effect of a right that was added or removed."""
    return Effect.WIDENS if one.found else missing


def _limit_effect(one: _Changed, closed: Callable[[int], bool]) -> Effect:
    """Return the effect of a new upper bound, where an absent one is no bound."""
    if one.found and closed(int(one.found)):
        return Effect.CLOSES
    lower = one.found and (not one.wanted or int(one.found) < int(one.wanted))
    return Effect.NARROWS if lower else Effect.WIDENS


def _reapply(database: str, forget: str = "") -> str:
    """Return SQL after which `up` applies a database again, without a key of its record."""
    return f"{REAPPLY} - '{forget}' WHERE (kind, name) = ('{DATABASE}', {literal(database)});"


def _missing_role(one: _Changed) -> Drift:
    # A profile's group role lost its privileges in the database when it was dropped.
    opened = one.expected.opens.get(one.fact.role, ())
    undo = f"CREATE ROLE {one.role};" + "".join(_reapply(name, "profiles") for name, _ in opened)
    return one.drift("existe", Effect.CLOSES, undo)


def _object(one: _Changed) -> Drift:
    """Describe an object of schema.sql, which creates it again."""
    name = one.fact.place
    undo = f"DROP {name} CASCADE;" if one.found and name.startswith("FUNCTION") else ""
    effect = Effect.CLOSES if name == internal.LOOKUP else Effect.NONE
    effect = Effect.WIDENS if undo else effect
    found = "modifiée" if one.found else "absente"
    return replace(one.drift(DEFINITION, effect, undo), found=found, declared="celle du cluster")


def _trigger(one: _Changed) -> Drift:
    return one.drift("déclencheur de la trace actif", Effect.WIDENS, _reapply(one.fact.place))


def _owner(one: _Changed) -> Drift:
    topic, _, place, _ = one.fact
    name = place if topic is Topic.OWNER else f"DATABASE {identifier(place)}"
    undo = f"ALTER {name} OWNER TO CURRENT_USER;"
    return one.drift("propriétaire", Effect.WIDENS, undo, one.expected.s.postgres_user)


def _database_flag(one: _Changed) -> Drift:
    _, _, name, flag = one.fact
    default = "true" if flag == "ALLOW_CONNECTIONS" else "false"
    undo = f"ALTER DATABASE {identifier(name)} {flag} {one.wanted or default};"
    if flag == "IS_TEMPLATE":
        return one.drift(flag, _presence(one, Effect.NONE), undo, default)
    declare = one.declaration("access", "closed", database=name)
    return replace(one.drift(flag, Effect.CLOSES, undo, default), declare=declare)


def _database_limit(one: _Changed) -> Drift:
    name = one.fact.place
    undo = f"ALTER DATABASE {identifier(name)} CONNECTION LIMIT {one.wanted or -1};"
    drift = one.drift("CONNECTION LIMIT", _limit_effect(one, lambda n: n <= 0), undo, "aucune")
    if one.found == INVALID:
        advice = "un DROP DATABASE a été interrompu : « invoke restore --base » la ramène"
        return replace(drift, repair=Repair.MANUAL, undo=advice)
    key = "access" if (one.found or one.wanted) == "0" else "connection_limit"
    value = {"": None, "0": "closed"}.get(one.found, int(one.found or 0))
    return replace(drift, declare=one.declaration(key, value, database=name))


def _power(one: _Changed) -> Drift:
    power = one.fact.detail
    undo = f"ALTER ROLE {one.role} {'' if one.wanted else 'NO'}{power};"
    return one.drift(power, _presence(one), undo)


def _login(one: _Changed) -> Drift:
    undo, name = f"ALTER ROLE {one.role} {'LOGIN' if one.wanted else 'NOLOGIN'};", one.fact.role
    drift = one.drift("LOGIN", _presence(one), undo)
    if name not in one.expected.roles:
        return replace(drift, declared="rôle non déclaré", declare=_line("roles", name, {}))
    if one.expected.specs.get((ROLE, name), {}).get("group"):
        return drift
    return replace(drift, declare=one.declaration("login", None if one.found else "non"))


def _password(one: _Changed) -> Drift:
    advice = printable(f"« invoke db.password {shlex.quote(one.fact.role)} » en donne un")
    drift = one.drift("mot de passe", Effect.CLOSES, advice)
    return replace(drift, repair=Repair.MANUAL, declare=one.declaration("login", "non"))


def _role_limit(one: _Changed) -> Drift:
    undo = f"ALTER ROLE {one.role} CONNECTION LIMIT {one.wanted or -1};"
    drift = one.drift("CONNECTION LIMIT", _limit_effect(one, lambda n: n == 0), undo, "aucune")
    value = int(one.found) if one.found else None
    return replace(drift, declare=one.declaration("connection_limit", value))


def _expiry(one: _Changed) -> Drift:
    s = one.expected.s
    found, wanted = (
        seconds and datetime.fromtimestamp(int(seconds), ZoneInfo(s.time_zone)).isoformat(" ")
        for seconds in (one.found, one.wanted)
    )
    undo = f"ALTER ROLE {one.role} VALID UNTIL {literal(wanted or 'infinity')};"
    drift = one.drift("VALID UNTIL", _limit_effect(one, lambda n: n < time.time()), undo)
    refused = one.fact.role in (s.app_user, *s.catalog.ldap_accounts)
    declare = "" if refused else one.declaration("expires", found[:10] or None)
    return replace(drift, found=found or "sans fin", declared=wanted or "sans fin", declare=declare)


def _revoke_membership(role: str, group: str, what: str = "") -> str:
    return REVOKE_MEMBERSHIP.format(what=what, role=literal(role), group=literal(group))


def _membership(one: _Changed) -> Drift:
    _, role, _, group = one.fact
    undo = _revoke_membership(role, group) + NOTE_REVOKED.format(literal(role), literal(group))
    if one.wanted:
        option = Fact(Topic.MEMBERSHIP_OPTION, role, group, "INHERIT")
        inherit = one.expected.facts.get(option, "TRUE")
        undo = f"GRANT {identifier(group)} TO {one.role} WITH INHERIT {inherit};"
    drift = one.drift(f"membre de {group}", _presence(one), undo)
    return replace(drift, declare=_membership_declaration(one, group))


def _membership_declaration(change: _Changed, group: str) -> str:
    expected = change.expected
    profiles = {name: str(profile) for name, profile in expected.opens.get(group, ())}
    if group == DBA:
        return change.declaration("dba", None if change.wanted else "oui")
    if change.wanted:
        key = f"databases: {', '.join(profiles)}" if profiles else f"groups: {group}"
        return change.declaration(key, None)
    if profiles:
        return change.declaration("databases", profiles)
    if expected.specs.get((ROLE, group), {}).get("group"):
        return change.declaration("groups", [group])
    return _new_group_declaration(change, group)


def _new_group_declaration(change: _Changed, group: str) -> str:
    """Return the lines that declare a group and this member, if that role can be a group."""
    expected = change.expected
    is_account = group in expected.roles or Fact(Topic.LOGIN, group) in expected.live.facts
    if is_account or group.startswith("pg_"):
        return ""
    membership_line = change.declaration("groups", [group])
    if not membership_line:
        return ""
    group_line = _line("roles", f"+{group}", {})
    return f"{membership_line} et {group_line}"


def _membership_option(one: _Changed) -> Drift:
    _, role, group, option = one.fact
    attribute = f"option {option} dans {group}"
    if option == "ADMIN":
        undo = _revoke_membership(role, group, "ADMIN OPTION FOR ")
        return one.drift(attribute, Effect.WIDENS, undo, "FALSE")
    if one.wanted:
        undo = _revoke_membership(role, group, "INHERIT OPTION FOR ")
        return one.drift(attribute, Effect.WIDENS, undo, "TRUE")
    undo = f"GRANT {identifier(group)} TO {one.role} WITH {option} TRUE;"
    effect = Effect.CLOSES if option == "INHERIT" else Effect.NARROWS
    return one.drift(attribute, effect, undo, "TRUE")


def _grant(one: _Changed) -> Drift:
    topic, role, place, privilege = one.fact
    name = place if topic is Topic.GRANT else f"DATABASE {identifier(place)}"
    undo = f"GRANT {privilege} ON {name} TO {one.role};"
    if one.found:
        option = "GRANT OPTION FOR " if one.wanted else ""
        undo = f"REVOKE {option}{privilege} ON {name} FROM {one.role} CASCADE;"
    missing = Effect.NARROWS if privilege in ("CREATE", "TEMPORARY") else Effect.CLOSES
    drift = one.drift(f"droit {privilege} de {role or 'PUBLIC'}", _presence(one, missing), undo)
    if topic is Topic.GRANT or one.found == GRANTABLE:
        return drift
    return replace(drift, declare=_grant_declaration(one))


def _grant_declaration(one: _Changed) -> str:
    _, role, database, privilege = one.fact
    if database in internal.DATABASES:
        listing = (database, privilege) == (LISTING_DATABASE, "CONNECT")
        return one.declaration("list_databases", "oui" if one.found else None) if listing else ""
    if one.found:
        profile = Profile.OWNER if privilege == "CREATE" else Profile.CONNECT
        return one.declaration("databases", {database: str(profile)})
    closes = privilege == "CONNECT" and one.expected.s.databases.get(database) == role
    return one.declaration("access", "closed", database=database) if closes else ""


def _setting(one: _Changed) -> Drift:
    _, role, database, name = one.fact
    target = f"ROLE {identifier(role) if role else 'ALL'}"
    target += f" IN DATABASE {identifier(database)}" if database else ""
    undo = f"ALTER {target} RESET {identifier(name)};"
    if wanted := one.wanted:
        undo = role_settings.alter_sql(target, name, "" if wanted == EMPTY else wanted)
    attribute = f"réglage {name}" + (f" dans {database}" if role and database else "")
    effect = _setting_effect(one)
    drift = one.drift(attribute, effect, undo, "aucun")
    if not (role or database):
        drift = replace(drift, kind="role", name="ALL")
    if may_hold_key(name, one.found) or may_hold_key(name, wanted):
        return replace(
            drift,
            found=HIDDEN if one.found else drift.found,
            declared=HIDDEN if one.wanted else drift.declared,
            repair=_setting_repair(one, effect),
        )
    declare = ""
    if catalog_file.is_setting(name) and not (role and database):
        declare = one.declaration(*_setting_key(one), database=database)
    return replace(drift, repair=_setting_repair(one, effect), declare=declare)


def _setting_key(one: _Changed) -> tuple[str, object]:
    _, _, database, name = one.fact
    if name == READ_ONLY and database and is_on(one.found) != is_on(one.wanted):
        return "access", str(Profile.READ) if is_on(one.found) else None
    return ("settings", {name: one.found}) if one.found else (name, None)


def _setting_repair(one: _Changed, effect: Effect) -> Repair:
    """Leave alone the settings that the manual lets a DBA give to a role, and those of a dump."""
    by_hand = one.fact.role and not one.wanted and effect is Effect.NONE
    return Repair.NEVER if by_hand else Repair.ON_REQUEST


def _setting_effect(one: _Changed) -> Effect:
    _, role, _, name = one.fact
    if name == READ_ONLY and is_on(one.found) != is_on(one.wanted):
        if is_on(one.wanted):
            return Effect.WIDENS
        owners = one.expected.s.databases.values()
        return Effect.CLOSES if not role or role in owners or one.internal else Effect.NONE
    reserved = name in one.expected.live.privileged and not catalog_file.is_setting(name)
    return Effect.WIDENS if reserved else Effect.NONE


DESCRIBERS: dict[Topic, Callable[[_Changed], Drift]] = {
    Topic.ROLE: _missing_role,
    Topic.OBJECT: _object,
    Topic.OWNER: _owner,
    Topic.DATABASE_OWNER: _owner,
    Topic.DATABASE_FLAG: _database_flag,
    Topic.DATABASE_LIMIT: _database_limit,
    Topic.POWER: _power,
    Topic.LOGIN: _login,
    Topic.PASSWORD: _password,
    Topic.ROLE_LIMIT: _role_limit,
    Topic.EXPIRY: _expiry,
    Topic.MEMBERSHIP: _membership,
    Topic.MEMBERSHIP_OPTION: _membership_option,
    Topic.DATABASE_GRANT: _grant,
    Topic.GRANT: _grant,
    Topic.SETTING: _setting,
    Topic.TRIGGER: _trigger,
}
