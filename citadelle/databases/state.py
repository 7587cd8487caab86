"""Compare the declared databases, roles and slots with those that PostgreSQL has. Pure."""

from __future__ import annotations

import hashlib
import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from functools import cache
from typing import Any
from zoneinfo import ZoneInfo

from citadelle.base.workspace import ROOT
from citadelle.model.catalog import DBA, GROUP_PROFILES, Database, Profile, Role, refusal
from citadelle.model.parsing.quoting import identifier
from citadelle.model.settings import Settings, tuning
from citadelle.model.topology import Topology
from citadelle.model.validation import catalog_rules
from citadelle.shared.dumps import DUMP_ROLE_COMMENT

DATABASE, ROLE, SLOT = "base", "rôle", "slot"
Key = tuple[str, str]
# The values to apply, without the empty ones. citadelle.declared stores the last applied spec.
Spec = dict[str, Any]
REMOVED: Spec = {"removed": True}
# The spec of a slot that is being created and that nobody has read yet.
CREATING: Spec = {"creating": True}
# The keys of a spec that a plan does not show.
INTERNAL = ("sql", "oid", "accounts", "inherits", "timeline", "major", "reader", "declared_owner")
# These properties of a database are fixed when it is created.
FIXED = ("encoding", "locale", "lc_collate", "lc_ctype", "owner")
# The spec of a vanished database may name the timeline that has it. With this one, it only existed
# in a later major version, whose backups these images cannot open.
NO_TIMELINE = -1
# Prints one line, or two once citadelle.declared is there.
QUERY = rf"""
SELECT json_build_object(
  'databases', (SELECT json_object_agg(datname, json_build_object('oid', oid::int8,
      'encoding', pg_encoding_to_char(encoding), 'locale', coalesce(datlocale, datcollate),
      'lc_collate', coalesce(datlocale, datcollate), 'lc_ctype', datctype,
      'open', datallowconn AND datconnlimit <> -2,
      'creators', ARRAY(SELECT pg_get_userbyid(grantee) FROM aclexplode(datacl)
        WHERE privilege_type = 'CREATE' AND grantee NOT IN (0, datdba))))
    FROM pg_database),
  'roles', (SELECT json_object_agg(rolname, rolsuper) FROM pg_roles),
  'inheritance', ARRAY(SELECT json_build_array(rolname, '', false)
    FROM pg_roles WHERE NOT rolinherit
    UNION ALL SELECT json_build_array(pg_get_userbyid(member), pg_get_userbyid(roleid),
      bool_or(inherit_option)) FROM pg_auth_members GROUP BY member, roleid),
  'dump_members', ARRAY(SELECT json_build_array(pg_get_userbyid(roleid), pg_get_userbyid(member),
      ARRAY(SELECT datname FROM pg_database d
        WHERE EXISTS (SELECT FROM pg_shdepend WHERE refobjid = roleid AND dbid = d.oid)))
    FROM pg_auth_members WHERE shobj_description(roleid, 'pg_authid') = '{DUMP_ROLE_COMMENT}'
    GROUP BY roleid, member),
  'slots', (SELECT coalesce(json_object_agg(slot_name, json_build_object('database', database,
      'plugin', plugin, 'failover', failover, 'lost', invalidation_reason IS NOT NULL)), '{{}}')
    FROM pg_replication_slots WHERE slot_type = 'logical'),
  'logical', current_setting('wal_level') = 'logical',
  'synchronous', EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync'));
SELECT $$SELECT jsonb_agg(jsonb_build_array(kind, name, spec)) FROM citadelle.declared$$
WHERE to_regclass('citadelle.declared') IS NOT NULL \gexec
"""  # noqa: S608  # a constant


@dataclass(frozen=True)
class State:
    """The state observed on the primary; ``roles`` maps each role to its superuser flag."""

    databases: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    roles: Mapping[str, bool] = field(default_factory=dict)
    slots: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    # True if wal_level allows a logical slot.
    logical: bool = False
    # True if a synchronous standby is there to copy a new slot.
    synchronous: bool = False
    applied: Mapping[Key, Spec] = field(default_factory=dict)
    # Whether a role inherits from a group; with an empty group, from those that it will be given.
    inheritance: Mapping[tuple[str, str], bool] = field(default_factory=dict)
    # Each is a role that came with a dump, one of its members, and the databases that use the role.
    dump_members: Sequence[tuple[str, str, Sequence[str]]] = ()

    @classmethod
    def parse(cls, output: str) -> State:
        """Parse the output of :data:`QUERY`."""
        first, _, second = output.strip().partition("\n")
        rows = json.loads(second or "[]")
        found = json.loads(first)
        found["inheritance"] = {(role, group): on for role, group, on in found["inheritance"]}
        return cls(**found, applied={(kind, name): spec for kind, name, spec in rows})

    def inherits(self, role: str, group: str) -> bool:
        """Tell whether a declared membership is to be inherited.

        That belongs to each grant, and databases.yml does not say: it stays as it was first seen,
        whatever ALTER ROLE … INHERIT does later.
        """
        first = self.inheritance.get((role, group), self.inheritance.get((role, ""), True))
        recorded = (
            self.applied.get((ROLE, role), {}).get("inherits", {}) if role in self.roles else {}
        )
        return group.endswith(f":{Profile.CONNECT}") or bool(recorded.get(group, first))

    def vanished(self, key: Key) -> bool:
        """Tell whether a database or a slot was created and no longer exists."""
        there = {DATABASE: self.databases, SLOT: self.slots}.get(key[0])
        made = self.applied.get(key, CREATING) != CREATING
        return there is not None and made and key[1] not in there


@dataclass(frozen=True)
class Difference:
    """One change to apply; ``before`` is empty for a new object, ``now`` for a forgotten one."""

    key: Key
    before: Spec
    now: Spec

    def values(self) -> Iterator[tuple[str, str, str]]:
        """Yield what a plan shows: a name, the old value, the new one."""
        title = f"{self.key[0]} {self.key[1]}"
        if self.now in ({}, REMOVED):
            yield title, "déclaration", "retirée ; aucune donnée n'est effacée"
            return
        names = sorted((self.before.keys() | self.now.keys()) - {*INTERNAL})
        if not self.before:
            values = " ; ".join(f"{name} : {_shown(self.now[name])}" for name in names)
            yield title, "", values or "déclaration"
            return
        for name in names:
            old = _shown(self.before.get(name))
            new = _shown(self.now.get(name))
            if old != new:
                yield f"{title}, {name}", old, new


def _shown(value: object) -> str:
    if isinstance(value, list):
        return ", ".join(" ".join(v).strip() if isinstance(v, list) else v for v in value)
    return "oui" if value is True else str(value or "")


def differences(
    topology: Topology, state: State, declared: Mapping[Key, Spec] | None = None
) -> list[Difference]:
    """Return the changes to apply; ``declared`` is the result of `wanted`, if the caller has it.

    A database or a slot that has vanished is not recreated.
    """
    specs = {**(declared or wanted(topology, state))}
    gone = {key for key in specs if state.vanished(key)}
    for one in topology.settings.catalog.databases:
        # Nothing can be applied in a database that admits nobody, until it is declared closed.
        if not state.databases.get(one.name, {}).get("open", True) and one.connection_limit:
            gone.add((DATABASE, one.name))
        # The privileges of another owner's objects cannot be given to the declared one.
        if "owner" in restored_mismatches(one, state):
            gone.add((DATABASE, one.name))
        if (DATABASE, one.name) in gone:
            gone |= {(SLOT, slot.name) for slot in one.slots}
    for key in state.applied.keys() - specs.keys():
        # A role that was disabled, then dropped by hand, is not a pending change.
        closed = key[0] == ROLE and (key[1] in state.roles or state.applied[key] == REMOVED)
        specs[key] = REMOVED if closed else {}
    found = []
    for key, now in specs.items():
        dropped = now not in ({}, REMOVED) and key[0] == ROLE and key[1] not in state.roles
        before = {} if dropped else state.applied.get(key, {})
        if before != now and key not in gone:
            found.append(Difference(key, before, now))
    return found


def wanted(topology: Topology, state: State) -> dict[Key, Spec]:
    """Return the spec of each declared role, database and slot."""
    s = topology.settings
    found = {(ROLE, role.name): _stored(_role_spec(s, role, state)) for role in s.catalog.roles}
    for one in s.catalog.databases:
        found[DATABASE, one.name] = spec(
            topology, one, state.databases.get(one.name, {}).get("oid")
        )
        found |= {(SLOT, slot.name): {"database": one.name} for slot in one.slots}
    return found


def _stored(values: Spec) -> Spec:
    """Return a spec as it reads back from PostgreSQL: JSON types, and no empty values."""
    return json.loads(json.dumps({name: value for name, value in values.items() if value}))  # type: ignore[no-any-return]  # a mapping still


def profiles(s: Settings, database: Database) -> list[Profile]:
    """Return the profiles that roles have in a database, except the owner profile."""
    given = {p for role in s.catalog.roles for name, p in role.databases if name == database.name}
    return [profile for profile in GROUP_PROFILES if profile in given]


def group_roles(s: Settings, database: Database) -> list[str]:
    """Return the group roles that hold privileges in a database, except its owner."""
    dba = [DBA] if any(role.dba for role in s.catalog.roles) else []
    return [*(database.group_role(profile) for profile in profiles(s, database)), *dba]


def spec(topology: Topology, one: Database, oid: int | None) -> Spec:
    """Return a database's spec; ``oid`` tells it from a namesake, as after a restore."""
    s = topology.settings
    relay = str(topology.address("import", "pg")) if one.servers else ""
    values = {
        "oid": oid,
        "owner": one.owner,
        "encoding": one.encoding,
        "locale": one.locale,
        "lc_collate": one.lc_collate,
        "lc_ctype": one.lc_ctype,
        "extensions": [(extension.name, extension.schema) for extension in one.extensions],
        "settings": one.settings,
        "connection_limit": str(one.connection_limit) if one.connection_limit >= 0 else "",
        # config/postgresql/ouverture.sql.j2 judges the database by these accounts.
        "accounts": s.catalog.writers.get(one.name),
        "profiles": profiles(s, one),
        "dba": any(role.dba for role in s.catalog.roles),
        "trace": one.audited,
        "publications": [slot.name for slot in one.slots if slot.all_tables],
        "servers": [(v.name, f"{v.address}:{v.port}", v.database) for v in one.servers],
        "sql": f"{_templates_digest()} {s.monitoring_user} {s.pgbouncer_auth_user} {relay}",
    }
    return _stored(values)


def _role_spec(s: Settings, role: Role, state: State) -> Spec:
    known = {one.name: one for one in s.catalog.databases}
    group_names = {known[name].group_role(profile) for name, profile in role.databases}
    group_names |= {DBA} if role.dba else set()
    owned = (known[n] for n, p in s.catalog.profiles(role).items() if p is Profile.OWNER)
    owned = (one for one in owned if not state.vanished((DATABASE, one.name)))
    groups = sorted({*group_names, *role.groups} - {role.name})
    return {
        "group": role.group,
        "locked": not (role.group or role.login),
        "member_of": groups,
        "inherits": {group: state.inherits(role.name, group) for group in groups},
        "acts_as": [(d.name, d.owner) for d in owned if d.owner != role.name and not role.group],
        "connection_limit": str(role.connection_limit) if role.connection_limit >= 0 else "",
        "expires": _end_of_day(role.expires, s.time_zone) if role.expires else "",
        "replication": any(slot.role == role.name for slot in s.catalog.slots),
        "list_databases": role.list_databases,
        "settings": () if role.group else s.catalog.settings(role),
        "ldap": not role.group and s.catalog.is_ldap(role),
        "dba": not role.group and s.catalog.is_dba(role),
        "sql": _templates_digest(),
    }


def _end_of_day(day: str, zone: str) -> str:
    midnight = datetime.combine(date.fromisoformat(day), time(), ZoneInfo(zone))
    return (midnight + timedelta(seconds=86399)).isoformat(" ")


@cache
def _templates_digest() -> str:
    """Return a digest of the SQL that applies a spec."""
    names = ("base", "role", "droits", "acces")
    texts = ((ROOT / f"config/postgresql/{name}.sql.j2").read_bytes() for name in names)
    return hashlib.sha256(b"".join(texts)).hexdigest()[:16]


def mismatches(one: Database, state: State) -> dict[str, str]:
    """Return the fixed properties of a database that are not the declared ones."""
    there = {**state.databases.get(one.name, {})}
    # Without a record of it, as when its line was removed, only its ACL shows its owner.
    creators = there.get("creators", ())
    other_owner = "" if one.owner in creators else ", ".join(creators)
    there["owner"] = state.applied.get((DATABASE, one.name), {}).get("owner") or other_owner
    declared = {key: getattr(one, key) for key in FIXED if getattr(one, key) and there.get(key)}
    return {key: there[key] for key, value in declared.items() if value != there[key]}


def restored_mismatches(one: Database, state: State) -> dict[str, str]:
    """Return the mismatches that a restore has brought, as opposed to an edit of the file.

    The declared values were then recorded for this very database, although it has others.
    """
    recorded = state.applied.get((DATABASE, one.name), {})
    if recorded.get("oid") != state.databases.get(one.name, {}).get("oid"):
        return {}
    accepted = recorded | {"owner": recorded.get("declared_owner")}
    found = mismatches(one, state).items()
    return {key: value for key, value in found if accepted.get(key) == getattr(one, key)}


def accepting(state: State, key: Key, declared: Spec, found: Mapping[str, str]) -> Spec:
    """Return the record by which a database's mismatches count as `restored_mismatches`."""
    recorded = state.applied.get(key, {})
    if recorded.get("oid") != declared["oid"]:
        recorded = {"oid": declared["oid"], "owner": declared["owner"]}
    recorded = recorded | {name: declared[name] for name in found}
    if "owner" in found:
        recorded |= {"owner": found["owner"], "declared_owner": declared["owner"]}
        # `status` then says whether today's accounts get in.
        recorded["accounts"] = declared["accounts"]
    return recorded


def timeline_having(s: Settings, recorded: Spec) -> int:
    """Return the timeline that has a vanished database, or 0; an upgrade restarts their numbers."""
    return int(recorded["timeline"]) if recorded.get("major") == s.pg_major else 0


def restore_command(name: str, timeline: int) -> str:
    """Return the command that restores a database, as it last was on a timeline if one is given."""
    moment = f"dernier --timeline {timeline}" if timeline else "INSTANT"
    return f"invoke restore --base {shlex.quote(name)} --to {moment}"


def vanished_remedy(name: str, timeline: int) -> str:
    """Say, in French, how to bring back a vanished database, and how to give it up."""
    way_back = f"« {restore_command(name, timeline)} » la ramène"
    if timeline == NO_TIMELINE:
        way_back = "seul un dump peut la ramener"
    return f"{way_back}, « invoke db.drop {shlex.quote(name)} » y renonce"


def lost(s: Settings, state: State) -> Iterator[str]:
    """Yield, in French, each declared database or slot that `up` cannot mend, with its remedy."""
    for one in s.catalog.databases:
        if state.vanished((DATABASE, one.name)):
            remedy = vanished_remedy(
                one.name, timeline_having(s, state.applied[DATABASE, one.name])
            )
            yield f"La base « {one.name} » a disparu, et n'est pas recréée vide : {remedy}."
        if found := restored_mismatches(one, state):
            values = ", ".join(f"{key}: {value}" for key, value in found.items())
            yield (
                f"La base « {one.name} » a été restaurée avec {values}, contrairement à "
                "databases.yml : corrigez ce fichier puis lancez « invoke up », ou restaurez-la à "
                "un autre instant."
            )
        for slot in one.slots:
            if state.vanished((SLOT, slot.name)) or state.slots.get(slot.name, {}).get("lost"):
                yield (
                    f"Le slot {slot.name} est perdu : son consommateur doit tout recopier, après "
                    f"« invoke db.slot {slot.name} --drop » et « invoke up »."
                )


def over_limit(s: Settings, state: State) -> Iterator[str]:
    """Yield a refusal if too many databases are declared and one of them is still to be created."""
    absent = (one for one in s.catalog.databases if one.name not in state.databases)
    if new := [one for one in absent if not state.vanished((DATABASE, one.name))]:
        yield from (refusal(new[-1].line, text) for text in catalog_rules.too_many(s))


def conflicts(s: Settings, state: State) -> Iterator[str]:
    """Yield the declarations that cannot be applied, given the objects that exist."""
    yield from over_limit(s, state)
    yield from _passed_on(s, state)
    for role in s.catalog.roles:
        # A role that became a superuser after its declaration is drift.
        if state.roles.get(role.name) and (ROLE, role.name) not in state.applied:
            yield refusal(
                role.line, f"« {role.name} » est un superutilisateur : prenez un autre nom"
            )
    for one in s.catalog.databases:
        for key, found in mismatches(one, state).items():
            if key not in restored_mismatches(one, state):
                yield refusal(
                    one.line,
                    f"« {one.name} » existe avec {key}: {found}, qui ne change plus. Remettez "
                    "cette valeur, ou chargez son pg_dump ailleurs (« invoke db.load »).",
                )
        for slot in one.slots:
            asked = {"database": one.name, "plugin": slot.plugin, "failover": True}
            if slot.name in state.slots and not asked.items() <= state.slots[slot.name].items():
                yield refusal(
                    slot.line,
                    f"un slot {slot.name} existe, d'une autre base, d'un autre plugin ou sans "
                    f"failover : « invoke db.slot {slot.name} --drop », ou un autre nom",
                )


def _passed_on(s: Settings, state: State) -> Iterator[str]:
    """Yield a refusal for each role of a dump that would open another database to its member.

    A load makes the database's owner a member of such a role, so that it can use the role's tables.
    """
    roles = s.catalog.roles_by_name
    for name, member_name, used_in in state.dump_members:
        if name not in roles or member_name not in roles:
            continue
        role = roles[name]
        member = roles[member_name]
        wanted = _role_spec(s, member, state)["member_of"]
        recorded = state.applied.get((ROLE, member_name), {}).get("member_of", ())
        if name in wanted or name in recorded:
            continue
        owned = {one.name for one in s.catalog.databases if one.owner == member_name}
        opened = s.catalog.databases_by_name if s.catalog.is_dba(role) else s.catalog.profiles(role)
        others = sorted(opened.keys() - owned)
        homes = sorted(owned.intersection(used_in))
        # A membership that a DBA has granted since the role's declaration is drift.
        if not others or not (homes or _gains_rights(s, role, state)):
            continue
        quoted = identifier(name)
        owner = identifier(member_name)
        remedy = f"REVOKE {quoted} FROM {owner};"
        if homes:
            remedy = f"REASSIGN OWNED BY {quoted} TO {owner}; {remedy}"
        yield refusal(
            role.line,
            f"« {name} » est venu avec un dump, et « {member_name} » hériterait de ses droits sur "
            f"{', '.join(others)}. Prenez un autre nom, ou tapez par « invoke psql », dans "
            f"{', '.join(homes) or 'postgres'} : {remedy}",
        )


def _gains_rights(s: Settings, role: Role, state: State) -> bool:
    """Tell whether a role or one of its groups is about to get a database or another group."""
    for one in (role, *s.catalog.groups_of(role)):
        recorded = state.applied.get((ROLE, one.name), {}).get("member_of", ())
        if set(_role_spec(s, one, state)["member_of"]).difference(recorded):
            return True
        owned = (base for base in s.catalog.databases if base.owner == one.name)
        if any((DATABASE, base.name) not in state.applied for base in owned):
            return True
    return False


def startup_blockers(s: Settings, state: State) -> Iterator[str]:
    """Yield the reasons why PostgreSQL would not restart with these settings."""
    if state.slots and tuning.shared(s)["wal_level"] != "logical":
        yield (
            f"Sans wal_level=logical, PostgreSQL ne démarre pas tant qu'il a des slots logiques "
            f"({', '.join(state.slots)}) : « invoke db.slot NOM --drop » d'abord."
        )
