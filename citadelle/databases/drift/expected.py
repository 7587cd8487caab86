"""Derive from the specs of roles and databases the facts that the catalog must show. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from citadelle.databases.drift import internal
from citadelle.databases.drift.live import (
    LAST_EXPIRY,
    YES,
    Fact,
    Facts,
    Live,
    Topic,
    setting_value,
)
from citadelle.databases.state import DATABASE, ROLE, Key, Spec
from citadelle.model.catalog import (
    DBA,
    DBA_PREDEFINED_ROLES,
    GROUP_PROFILES,
    LISTING_DATABASE,
    Database,
    Profile,
)
from citadelle.model.catalog.secret_settings import MASK
from citadelle.model.parsing.quoting import suffixed
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
from citadelle.model.settings import Settings
from citadelle.shared.dumps import DUMP_ROLE_COMMENT

PRIVILEGES = {
    Profile.CONNECT: ("CONNECT", "TEMPORARY"),
    Profile.READ: ("CONNECT",),
    Profile.WRITE: ("CONNECT", "TEMPORARY"),
    Profile.OWNER: ("CONNECT", "TEMPORARY", "CREATE"),
}
# `db.load` and `db.clone` make roles with this prefix for as long as they run.
TEMPORARY_PREFIX = "citadelle_load"
# The comment of the account that `db.password --reader` made.
READER_COMMENT = "Citadelle : compte de lecture"


@dataclass
class Expected:
    """What the catalog must show if ``specs`` are in force."""

    s: Settings
    specs: Mapping[Key, Spec]
    live: Live
    facts: Facts = field(default_factory=dict)
    # Values that a fact may also have; an empty one means that the fact may be absent.
    tolerated: set[tuple[Fact, str]] = field(default_factory=set)
    # The roles and the databases that are declared, or that belong to the cluster.
    roles: set[str] = field(default_factory=set)
    databases: set[str] = field(default_factory=set)
    # The databases that each group role or owner opens, with the profile that it gives there.
    opens: dict[str, list[tuple[str, Profile]]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.facts |= internal.facts(self.s)
        self.roles |= {*internal.roles(self.s)}
        self.databases |= {*internal.DATABASES}
        for (kind, name), spec in self.specs.items():
            if kind == DATABASE and "sql" in spec:
                self._database(name, spec)
        for (kind, name), spec in self.specs.items():
            if kind == ROLE and name in self.live.roles:
                self._role(name, spec)
                self._extra_accounts(name, spec)
        self._dba()
        self._admitted_by_extra_rules()

    def differences(self) -> Iterator[Fact]:
        """Yield the facts whose live value is not the expected one."""
        for fact in self.facts.keys() | self.live.facts.keys():
            found = self.live.facts.get(fact, "")
            differs = found != self.facts.get(fact, "") and (fact, found) not in self.tolerated
            if differs and self._counts(fact):
                yield fact

    def _counts(self, fact: Fact) -> bool:
        topic, role = fact.topic, fact.role
        if topic in (Topic.ROLE, Topic.OBJECT):
            return fact in self.facts
        # The other facts about a missing role are compared once it exists again.
        if role and (role not in self.live.roles or role.startswith(TEMPORARY_PREFIX)):
            return False
        if topic in (Topic.MEMBERSHIP, Topic.MEMBERSHIP_OPTION):
            return self._membership_counts(fact)
        if topic in (Topic.POWER, Topic.LOGIN, Topic.GRANT, Topic.OWNER):
            return (topic, role) != (Topic.POWER, self.s.postgres_user)
        # The limits and the settings of an undeclared role or database are nobody's promise.
        known_role = not role or role in self.roles or topic is Topic.DATABASE_GRANT
        return known_role and (not fact.place or fact.place in self.databases)

    def _membership_counts(self, fact: Fact) -> bool:
        if fact.topic is Topic.MEMBERSHIP_OPTION:  # an undeclared membership is reported whole
            whole = Fact(Topic.MEMBERSHIP, fact.role, detail=fact.place)
            return whole in self.facts and whole in self.live.facts
        group = fact.detail
        if group not in self.live.roles or group.startswith(TEMPORARY_PREFIX):
            return False
        from_dump = self.live.roles[group] == DUMP_ROLE_COMMENT
        # An owner reaches a dump's tables through such a role, even once that role is declared.
        if from_dump and fact not in self.facts and self._stays_within(group, fact.role):
            return False
        if group in self.roles or group.startswith("pg_"):
            return True
        # A membership between undeclared roles matters only to one that can log in.
        return fact.role in self.roles or Fact(Topic.LOGIN, fact.role) in self.live.facts

    def _stays_within(self, group: str, owner: str) -> bool:
        """Tell whether a role owns no database, and belongs to those of this owner."""
        owned = {name for name, profile in self.opens.get(owner, ()) if profile is Profile.OWNER}
        inside = {role for role, opened in self.opens.items() if {*dict(opened)} <= owned}
        profiles = {*self.specs.get((ROLE, group), {}).get("member_of", ())}
        uses = [(base, owns) for role, base, owns in self.live.uses if role == group]
        # A clone keeps the role's privileges, but its objects stay in one database.
        homes, granted = {base for base, owns in uses if owns}, {base for base, _ in uses}
        if not homes and granted & owned:
            # Its privileges elsewhere serve only an account that may connect there.
            granted = {base for base in granted - owned if self._admits(base, owner)}
        homes = homes or granted
        own = bool(owned) and homes & self.databases <= owned
        return own and group not in self.opens and profiles <= inside

    def _admits(self, database: str, role: str) -> bool:
        """Tell whether a role or one of its members may enter a database without owning it."""

        def may(member: str, privilege: str) -> bool:
            return (Fact(Topic.DATABASE_GRANT, member, database, privilege), YES) in self.tolerated

        return any(may(one, "CONNECT") and not may(one, "CREATE") for one in self._members(role))

    def _grant(self, role: str, database: str, profile: Profile, *, required: bool) -> None:
        for privilege in PRIVILEGES[profile]:
            fact = Fact(Topic.DATABASE_GRANT, role, database, privilege)
            if required:
                self.facts[fact] = YES
            else:
                self.tolerated.add((fact, YES))

    def _settings(self, role: str, database: str, spec: Spec) -> Facts:
        found = {}
        for name, value in spec.get("settings", ()):
            fact = Fact(Topic.SETTING, role, database, name)
            if MASK.fullmatch(value):
                # A secret is not in the catalog, and `up` removes what stands in its place.
                self.tolerated.add((fact, self.live.facts.get(fact, "")))
            else:
                found[fact] = setting_value(name, value)
        return found

    def _database(self, name: str, spec: Spec) -> None:
        self.databases.add(name)
        database = Database(name, spec["owner"])
        limit = spec.get("connection_limit", "")
        self.facts |= self._settings("", name, spec)
        self.facts[Fact(Topic.DATABASE_LIMIT, place=name)] = limit
        for profile in (*GROUP_PROFILES, Profile.OWNER):
            # A group role keeps its privileges when its last member is removed.
            role = database.group_role(profile)
            used = profile in (*spec.get("profiles", ()), "owner")
            self.roles.add(role)
            self.opens.setdefault(role, []).append((name, profile))
            self._grant(role, name, profile, required=used)
            if used and profile is not Profile.OWNER:
                self.facts[Fact(Topic.ROLE, role)] = YES
            if limit == "0":
                self.tolerated.add((Fact(Topic.DATABASE_GRANT, role, name, "CONNECT"), ""))
        self._grant(self.s.monitoring_user, name, Profile.READ, required=True)
        self._grant(DBA, name, Profile.READ, required=bool(spec.get("dba")))
        self._grant(suffixed(database.owner, READER_SUFFIX), name, Profile.READ, required=False)
        if spec.get("trace"):
            self.facts[Fact(Topic.TRIGGER, place=name)] = YES

    def _role(self, name: str, spec: Spec) -> None:
        if spec.get("removed"):
            return
        self.roles.add(name)
        if not (spec.get("group") or spec.get("locked")):
            self._login(name, opened=bool(spec.get("ldap")) or name == self.s.app_user)
        self.facts[Fact(Topic.EXPIRY, name)] = _expiry(spec.get("expires"))
        self.facts[Fact(Topic.ROLE_LIMIT, name)] = spec.get("connection_limit", "")
        self.facts |= self._settings(name, "", spec)
        self._memberships(name, spec)
        for database, owner in spec.get("acts_as", ()):
            self.facts[Fact(Topic.SETTING, name, database, "role")] = owner
        if spec.get("replication"):
            self.facts[Fact(Topic.POWER, name, detail="REPLICATION")] = YES
        if spec.get("dba"):
            self.facts[Fact(Topic.SETTING, name, detail="pgaudit.log")] = "all"
        if spec.get("list_databases"):
            self._grant(name, LISTING_DATABASE, Profile.READ, required=True)
        self._tolerate_direct_grants(name)

    def _memberships(self, name: str, spec: Spec) -> None:
        for group in spec.get("member_of", ()):
            self.facts[Fact(Topic.MEMBERSHIP, name, detail=group)] = YES
            option = Fact(Topic.MEMBERSHIP_OPTION, name, group, "INHERIT")
            if "inherits" not in spec:  # `up` has not recorded it yet
                self.tolerated.add((option, "FALSE"))
            elif not spec["inherits"].get(group, True):
                self.facts[option] = "FALSE"

    def _tolerate_direct_grants(self, name: str) -> None:
        """Accept a direct grant of a privilege that the role already has through its profiles."""
        family = [name]
        for role in family:
            groups = self.specs.get((ROLE, role), {}).get("member_of", ())
            family += [group for group in groups if group not in family]
            for database, profile in self.opens.get(role, ()):
                self._grant(name, database, profile, required=False)

    def _login(self, name: str, *, opened: bool) -> None:
        """Expect LOGIN of an account once `db.password` has given it a password."""
        login = Fact(Topic.LOGIN, name)
        if opened or name in self.live.with_password:
            self.facts[login] = YES
        elif login in self.live.facts:
            self.facts[login] = self.facts[Fact(Topic.PASSWORD, name)] = YES

    def _extra_accounts(self, owner: str, spec: Spec) -> None:
        """Expect the second and the read-only account of an owner, if `db.password` made them."""
        second, reader = (suffixed(owner, end) for end in (SECOND_SUFFIX, READER_SUFFIX))
        # They outlive the database of an owner that stays declared.
        marked = {
            second: self.live.facts.get(Fact(Topic.SETTING, second, detail="role")) == owner,
            reader: self.live.roles.get(reader) == READER_COMMENT,
        }
        owns = owner in self.opens or spec.get("removed")
        if not owns and (spec.get("dba") or spec.get("group")):
            return
        for name in {second, reader} & self.live.roles.keys():
            if (ROLE, name) in self.specs or not (owns or marked[name]):
                continue
            self.roles.add(name)
            if not spec.get("locked"):
                self._login(name, opened=False)
            self.tolerated |= self._settings(name, "", spec).items()
            if name == second:
                self.facts[Fact(Topic.MEMBERSHIP, second, detail=owner)] = YES
                self.facts[Fact(Topic.SETTING, second, detail="role")] = owner

    def _dba(self) -> None:
        """Expect the rights of the DBAs' group, which it keeps when the last of them is removed."""
        rights = [Fact(Topic.MEMBERSHIP, DBA, detail=group) for group in DBA_PREDEFINED_ROLES]
        rights += [Fact(Topic.ROLE, DBA), Fact(Topic.DATABASE_GRANT, DBA, "postgres", "CONNECT")]
        if any(spec.get("dba") for (kind, _), spec in self.specs.items() if kind == ROLE):
            self.facts |= dict.fromkeys(rights, YES)
        self.tolerated |= {(fact, YES) for fact in rights}

    def _admitted_by_extra_rules(self) -> None:
        """Accept that a role which PG_HBA_EXTRA admits can log in, and enter those databases."""
        for line in self.s.pg_hba_extra:
            _, databases, users, _, method, *_ = line.split(" ")
            if method == "reject":
                continue
            names = self.databases if databases == "all" else databases.split(",")
            for user in users.split(","):
                family = self._members(user[1:]) if user.startswith("+") else [user]
                undeclared = {*family} - self.roles
                for role in undeclared:
                    self.tolerated.add((Fact(Topic.LOGIN, role), YES))
                    for group in undeclared:
                        self.tolerated.add((Fact(Topic.MEMBERSHIP, role, detail=group), YES))
                    for name in names:
                        self._grant(role, name, Profile.CONNECT, required=False)

    def _members(self, group: str) -> list[str]:
        """Return a role with its direct and indirect members."""
        memberships = [fact for fact in self.live.facts if fact.topic is Topic.MEMBERSHIP]
        family = [group]
        for one in family:
            family += [m.role for m in memberships if m.detail == one and m.role not in family]
        return family


def _expiry(date: str | None) -> str:
    """Return a declared end of password in seconds, within the bounds of the live value."""
    if not date:
        return ""
    return str(min(max(int(datetime.fromisoformat(date).timestamp()), 0), LAST_EXPIRY))
