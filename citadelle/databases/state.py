"""The declared databases, roles and slots beside those that PostgreSQL has. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from functools import cache
from typing import Any
from zoneinfo import ZoneInfo

from citadelle.base.workspace import ROOT
from citadelle.model.catalog import DBA, SHARED, Database, Profile, Role, refusal
from citadelle.model.settings import Settings, tuning
from citadelle.model.topology import Topology

DATABASE, ROLE, SLOT = "base", "rôle", "slot"
Key = tuple[str, str]
# What is applied, without its empty values; in citadelle.declared, what was.
Spec = dict[str, Any]
REMOVED: Spec = {"removed": True}
# Of a slot that nobody has read yet.
CREATING: Spec = {"creating": True}
# In a spec, and not for a plan to show.
INTERNAL = ("sql", "oid")
# Prints one line, or two once citadelle.declared is there.
QUERY = r"""
SELECT json_build_object(
  'databases', (SELECT json_object_agg(datname, json_build_object('oid', oid::int8,
      'encoding', pg_encoding_to_char(encoding), 'locale', coalesce(datlocale, datcollate),
      'lc_collate', coalesce(datlocale, datcollate), 'lc_ctype', datctype,
      'creators', ARRAY(SELECT pg_get_userbyid(grantee) FROM aclexplode(datacl)
        WHERE privilege_type = 'CREATE' AND grantee NOT IN (0, datdba))))
    FROM pg_database),
  'roles', (SELECT json_object_agg(rolname, rolsuper) FROM pg_roles),
  'slots', (SELECT coalesce(json_object_agg(slot_name, json_build_object('database', database,
      'plugin', plugin, 'failover', failover, 'lost', invalidation_reason IS NOT NULL)), '{}')
    FROM pg_replication_slots WHERE slot_type = 'logical'),
  'logical', current_setting('wal_level') = 'logical'
    AND EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync'));
SELECT $$SELECT jsonb_agg(jsonb_build_array(kind, name, spec)) FROM citadelle.declared$$
WHERE to_regclass('citadelle.declared') IS NOT NULL \gexec
"""


@dataclass(frozen=True)
class State:
    """What the primary has; ``roles`` tells the superusers."""

    databases: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    roles: Mapping[str, bool] = field(default_factory=dict)
    slots: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    # A slot can be made, and a synchronous standby would copy it.
    logical: bool = False
    applied: Mapping[Key, Spec] = field(default_factory=dict)

    @classmethod
    def parse(cls, said: str) -> State:
        """Return what :data:`QUERY` printed."""
        first, _, second = said.strip().partition("\n")
        rows = json.loads(second or "[]")
        return cls(**json.loads(first), applied={(kind, name): spec for kind, name, spec in rows})

    def vanished(self, key: Key) -> bool:
        """Tell whether a database or a slot was made, and is no longer there."""
        there = {DATABASE: self.databases, SLOT: self.slots}.get(key[0])
        made = self.applied.get(key, CREATING) != CREATING
        return there is not None and made and key[1] not in there


@dataclass(frozen=True)
class Difference:
    """One thing to write; no ``before`` when it is new, no ``now`` when it is forgotten."""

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
            old, new = _shown(self.before.get(name)), _shown(self.now.get(name))
            if old != new:
                yield f"{title}, {name}", old, new


def _shown(value: object) -> str:
    if isinstance(value, list):
        return ", ".join(" ".join(v).strip() if isinstance(v, list) else v for v in value)
    return "oui" if value is True else str(value or "")


def differences(topology: Topology, state: State) -> list[Difference]:
    """Return what is to be written; a database or a slot that has vanished is not made anew."""
    specs = wanted(topology, state)
    gone = {key for key in specs if state.vanished(key)}
    for one in topology.settings.catalog.databases:
        if (DATABASE, one.name) in gone:
            gone |= {(SLOT, slot.name) for slot in one.slots}
    for key in state.applied.keys() - specs.keys():
        # A role that was closed, then dropped by hand, is no change that waits.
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
    """Return the spec of all that is declared."""
    s = topology.settings
    found = {(ROLE, role.name): _stored(_role(s, role, state)) for role in s.catalog.roles}
    for one in s.catalog.databases:
        found[DATABASE, one.name] = spec(
            topology, one, state.databases.get(one.name, {}).get("oid")
        )
        found |= {(SLOT, slot.name): {"database": one.name} for slot in one.slots}
    return found


def _stored(values: Spec) -> Spec:
    """Return a spec as PostgreSQL gives it back."""
    return json.loads(json.dumps({name: value for name, value in values.items() if value}))  # type: ignore[no-any-return]  # a mapping still


def profiles(s: Settings, database: Database) -> list[Profile]:
    """Return the profiles, but its owner's, that roles have in a database."""
    given = {p for role in s.catalog.roles for name, p in role.databases if name == database.name}
    return [profile for profile in SHARED if profile in given]


def holders(s: Settings, database: Database) -> list[str]:
    """Return the roles that carry rights in a database for their members, but its owner."""
    dba = [DBA] if any(role.dba for role in s.catalog.roles) else []
    return [*(database.holder(profile) for profile in profiles(s, database)), *dba]


def spec(topology: Topology, one: Database, oid: int | None) -> Spec:
    """Return a database's; another of the same name, as after a restore, has another ``oid``."""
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
        "profiles": profiles(s, one),
        "dba": any(role.dba for role in s.catalog.roles),
        "trace": one.audited,
        "publications": [slot.name for slot in one.slots if slot.all_tables],
        "servers": [(v.name, f"{v.address}:{v.port}", v.database) for v in one.servers],
        "sql": f"{_version()} {s.monitoring_user} {s.pgbouncer_auth_user} {relay}",
    }
    return _stored(values)


def _role(s: Settings, role: Role, state: State) -> Spec:
    known = {one.name: one for one in s.catalog.databases}
    carried = {known[name].holder(profile) for name, profile in role.databases}
    carried |= {DBA} if role.dba else set()
    owned = (known[n] for n, p in s.catalog.profiles(role).items() if p is Profile.OWNER)
    owned = (one for one in owned if not state.vanished((DATABASE, one.name)))
    return {
        "group": role.group,
        "member_of": sorted({*carried, *role.groups} - {role.name}),
        "acts_as": [(d.name, d.owner) for d in owned if d.owner != role.name and not role.group],
        "connection_limit": str(role.connection_limit) if role.connection_limit >= 0 else "",
        "expires": _end(role.expires, s.time_zone) if role.expires else "",
        "replication": any(slot.role == role.name for slot in s.catalog.slots),
        "list_databases": role.list_databases,
        "settings": () if role.group else s.catalog.settings(role),
        "ldap": not role.group and s.catalog.is_ldap(role),
        "dba": not role.group and s.catalog.is_dba(role),
        "sql": _version(),
    }


def _end(day: str, zone: str) -> str:
    midnight = datetime.combine(date.fromisoformat(day), time(), ZoneInfo(zone))
    return (midnight + timedelta(seconds=86399)).isoformat(" ")


@cache
def _version() -> str:
    """Return a digest of the SQL that applies a spec."""
    names = ("base", "role", "droits", "acces")
    texts = ((ROOT / f"config/postgresql/{name}.sql.j2").read_bytes() for name in names)
    return hashlib.sha256(b"".join(texts)).hexdigest()[:16]


def lost(s: Settings, state: State) -> Iterator[str]:
    """Yield, in French, what is declared and has vanished, each with its remedy."""
    for one in s.catalog.databases:
        if state.vanished((DATABASE, one.name)):
            yield (
                f"La base « {one.name} » a disparu, et n'est pas recréée vide : « invoke restore "
                "--base » la ramène, « invoke db.drop » y renonce."
            )
        for slot in one.slots:
            if state.vanished((SLOT, slot.name)) or state.slots.get(slot.name, {}).get("lost"):
                yield (
                    f"Le slot {slot.name} est perdu : son consommateur doit tout recopier, après "
                    f"« invoke db.slot {slot.name} --drop » et « invoke up »."
                )


def conflicts(s: Settings, state: State) -> Iterator[str]:
    """Yield what is declared otherwise than it exists, and cannot be changed in place."""
    for role in s.catalog.roles:
        if state.roles.get(role.name):
            yield refusal(
                role.line, f"« {role.name} » est un superutilisateur : prenez un autre nom"
            )
    for one in s.catalog.databases:
        there = {**state.databases.get(one.name, {})}
        # Of one that an earlier release made, or whose line was removed, only its rights tell.
        creators = () if one.owner in (all_ := there.get("creators", ())) else all_
        recorded = state.applied.get((DATABASE, one.name), {}).get("owner")
        there["owner"] = recorded or ", ".join(creators)
        for key in ("encoding", "locale", "lc_collate", "lc_ctype", "owner"):
            if (asked := getattr(one, key)) and (found := there.get(key)) and asked != found:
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


def unstartable(s: Settings, state: State) -> Iterator[str]:
    """Yield why PostgreSQL would not start again with these settings."""
    if state.slots and tuning.shared(s)["wal_level"] != "logical":
        yield (
            f"Sans wal_level=logical, PostgreSQL ne démarre pas tant qu'il a des slots logiques "
            f"({', '.join(state.slots)}) : « invoke db.slot NOM --drop » d'abord."
        )
