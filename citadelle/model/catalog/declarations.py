"""Define the declared databases, roles and accesses, and the catalog that holds them."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property
from typing import NamedTuple

from citadelle.model.catalog.secret_settings import SecretSetting, SessionSetting
from citadelle.model.parsing.quoting import suffixed
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX

FILE = "databases.yml"
# A role with `list_databases` reads pg_database here; new databases are copied from template0.
LISTING_DATABASE = "template1"
# The group role behind `dba`, its predefined roles, and the database where it reads statistics.
DBA = "citadelle_dba"
DBA_PREDEFINED_ROLES = (
    "pg_monitor",
    "pg_signal_backend",
    "pg_maintain",
    "pg_checkpoint",
    "pg_use_reserved_connections",
)
STATISTICS_DATABASE = "postgres"

# `access: read-only` gives a database this setting.
READ_ONLY = "default_transaction_read_only"

Pairs = tuple[tuple[str, str], ...]


def refusal(line: int, text: str) -> str:
    """Prefix an error with its line in the file; line 0 means that it comes from ``.env``."""
    return f"{FILE}, ligne {line} : {text}" if line else text


def is_on(value: str) -> bool:
    """Tell whether PostgreSQL reads this value of a Boolean setting as true."""
    return value.lower() in ("on", "1", "t", "tr", "tru", "true", "y", "ye", "yes")


class Profile(StrEnum):
    """A role's level of access to a database, from the lowest to the highest."""

    CONNECT = "connect"
    READ = "read-only"
    WRITE = "read-write"
    OWNER = "owner"


# Each database has a group role for each of these profiles.
GROUP_PROFILES = (Profile.CONNECT, Profile.READ, Profile.WRITE)


@dataclass(frozen=True)
class Extension:
    """An extension; without ``schema``, it goes in the schema that it requires, else ``public``."""

    name: str
    schema: str = ""
    line: int = field(default=0, compare=False, repr=False)


@dataclass(frozen=True)
class Slot:
    """A logical slot that ``role`` reads; ``all_tables`` adds a publication of the same name."""

    name: str
    role: str
    plugin: str = "pgoutput"
    all_tables: bool = False
    line: int = field(default=0, compare=False, repr=False)


@dataclass(frozen=True)
class Server:
    """A foreign server of postgres_fdw."""

    name: str
    database: str
    address: str
    port: int = 5432
    line: int = field(default=0, compare=False, repr=False)

    @property
    def relay_port(self) -> int:
        """The port at which pods reach it on the relay; other servers do not affect it."""
        return 20000 + zlib.crc32(f"{self.address}:{self.port}".encode()) % 10000


class Archives(NamedTuple):
    """How many monthly and yearly archives a database keeps."""

    monthly: int
    yearly: int

    def __str__(self) -> str:
        return f"monthly: {self.monthly}, yearly: {self.yearly}"


@dataclass(frozen=True)
class Database:
    """A database; an empty ``locale`` means APP_LOCALE, a ``pool_size`` of 0 follows demand."""

    name: str
    owner: str = ""
    encoding: str = ""
    locale: str = ""
    extensions: tuple[Extension, ...] = ()
    settings: Pairs = ()
    pool_mode: str = "transaction"
    pool_size: int = 0
    # -1 means no limit; 0 closes the database to every role but the superuser.
    connection_limit: int = -1
    # Whether a session client may get a backend that another client has used.
    reuse_sessions: bool = False
    # These are libc locales; ``lc_collate`` is used instead of ``locale``.
    lc_collate: str = ""
    lc_ctype: str = ""
    # Each pair is a schema.table and the privileges whose use the audit trail records.
    audited: Pairs = ()
    slots: tuple[Slot, ...] = ()
    servers: tuple[Server, ...] = ()
    # With None, no archive is made, and those that exist keep their last rule.
    archives: Archives | None = None
    line: int = field(default=0, compare=False, repr=False)

    def group_role(self, profile: Profile) -> str:
        """Return the group role that has a profile's privileges here; members inherit them."""
        return self.owner if profile is Profile.OWNER else suffixed(self.name, f":{profile}")


@dataclass(frozen=True)
class Role:
    """An account or a group; empty ``networks`` allow any, ``expires`` is its last day (ISO)."""

    name: str
    group: bool = False
    databases: tuple[tuple[str, Profile], ...] = ()
    groups: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    connection_limit: int = -1
    expires: str = ""
    list_databases: bool = False
    ldap: bool = False
    dba: bool = False
    settings: Pairs = ()
    login: bool = True
    # These are the restriction keys that the file leaves empty, each with its line.
    blank: tuple[tuple[str, int], ...] = field(default=(), compare=False, repr=False)
    line: int = field(default=0, compare=False, repr=False)


@dataclass(frozen=True)
class Access:
    """Accounts that may connect to a database from the same networks (empty: from any)."""

    database: str
    accounts: tuple[str, ...]
    networks: tuple[str, ...] = ()


@dataclass(frozen=True)
class Catalog:
    """Databases and roles, in the order of the file."""

    databases: tuple[Database, ...] = ()
    roles: tuple[Role, ...] = ()
    # These are the age or SSH public keys to which archives are encrypted.
    archive_recipients: tuple[str, ...] = ()
    # These names look like several run together; each comes with its kind and its line.
    joined: tuple[tuple[str, str, int], ...] = field(default=(), compare=False, repr=False)

    def merged_over(self, implied: tuple[Database, ...]) -> Catalog:
        """Merge the catalog over the databases of ``.env``, and add the roles that it implies."""
        known = {one.name: one for one in implied}
        for one in self.databases:
            under = known.get(one.name, Database(one.name, one.name))
            audited = (*under.audited, *one.audited)
            known[one.name] = replace(one, owner=one.owner or under.owner, audited=audited)
        roles = {role.name: role for role in self.roles}
        implied_profiles: dict[str, dict[str, Profile]] = {}
        for one in known.values():
            readers = ((slot.role, Profile.READ) for slot in one.slots)
            for name, profile in ((one.owner, Profile.OWNER), *readers):
                role = roles.setdefault(name, Role(name, line=one.line))
                if name not in implied_profiles:
                    implied_profiles[name] = dict(role.databases)
                given = implied_profiles[name]
                given[one.name] = _highest(profile, given.get(one.name, profile))
        for name, given in implied_profiles.items():
            roles[name] = replace(roles[name], databases=tuple(given.items()))
        for role in self.roles:
            for name in role.groups:
                roles.setdefault(name, Role(name, group=True, line=role.line))
        return replace(self, databases=tuple(known.values()), roles=tuple(roles.values()))

    @cached_property
    def databases_by_name(self) -> dict[str, Database]:
        """Each database under its name."""
        return {one.name: one for one in self.databases}

    @cached_property
    def roles_by_name(self) -> dict[str, Role]:
        """Each role under its name."""
        return {one.name: one for one in self.roles}

    @cached_property
    def owners(self) -> frozenset[str]:
        """The roles that own a database."""
        return frozenset(one.owner for one in self.databases)

    @cached_property
    def roles_with_owner_profile(self) -> frozenset[str]:
        """The roles that own a database, or are given that profile on one."""
        return frozenset(r.name for r in self.roles if Profile.OWNER in dict(r.databases).values())

    @cached_property
    def slot_readers(self) -> frozenset[str]:
        """The roles that read a logical slot."""
        return frozenset(slot.role for slot in self.slots)

    def database(self, name: str) -> Database:
        """Return the database with this name, or raise KeyError."""
        return self.databases_by_name[name]

    @property
    def secrets(self) -> list[SecretSetting]:
        """The values of the settings that are kept in files of their own."""
        every = (*(one.settings for one in self.databases), *(one.settings for one in self.roles))
        return [value for pairs in every for _, value in pairs if isinstance(value, SecretSetting)]

    def session_secrets(self) -> Iterator[SessionSetting]:
        """Yield the secret settings of the databases, then those of each account."""
        for database in self.databases:
            for name, value in database.settings:
                if isinstance(value, SecretSetting):
                    yield SessionSetting(database.name, "", name, value.value)
        for role in self.roles:
            for name, value in self.settings(role):
                if isinstance(value, SecretSetting):
                    for account in self.accounts(role):
                        yield SessionSetting("", account, name, value.value)

    def secrets_of(self, name: str) -> dict[str, SecretSetting]:
        """Return the secret settings that a role has in every database, if it is declared."""
        role = self.roles_by_name.get(name)
        settings = self.settings(role) if role else ()
        return {key: value for key, value in settings if isinstance(value, SecretSetting)}

    def as_declared(self, name: str, value: str) -> str:
        """Return a value that was read from PostgreSQL as a secret, if it is declared as one."""
        return next((one for one in self.secrets if "." in name and one.value == value), value)

    @property
    def slots(self) -> tuple[Slot, ...]:
        """The logical slots of all databases."""
        return tuple(slot for one in self.databases for slot in one.slots)

    @property
    def archived(self) -> dict[str, Archives]:
        """The rule of each database that declares archives."""
        return {one.name: one.archives for one in self.databases if one.archives is not None}

    @cached_property
    def foreign(self) -> dict[int, tuple[str, int]]:
        """The address and port of each foreign server, by its port at the relay."""
        return {s.relay_port: (s.address, s.port) for one in self.databases for s in one.servers}

    def having(self, extension: str) -> list[Database]:
        """Return the databases that declare an extension."""
        return [one for one in self.databases if extension in (e.name for e in one.extensions)]

    def groups_of(self, role: Role) -> list[Role]:
        """Return the groups that a role belongs to, directly or indirectly."""
        found, seen = [*role.groups], {*role.groups}
        for name in found:
            further = [group for group in self.roles_by_name[name].groups if group not in seen]
            found += further
            seen.update(further)
        return [self.roles_by_name[name] for name in found]

    def profiles(self, role: Role) -> dict[str, Profile]:
        """Return a role's highest profile in each database, counting those of its groups."""
        found: dict[str, Profile] = {}
        for one in (role, *self.groups_of(role)):
            for name, profile in one.databases:
                found[name] = _highest(profile, found.get(name, profile))
        return found

    @cached_property
    def writers(self) -> dict[str, dict[str, bool]]:
        """Each database's owner and read-write accounts; false for those declared read-only."""
        found: dict[str, dict[str, bool]] = {one.name: {} for one in self.databases}
        default = {one.name: dict(one.settings).get(READ_ONLY, "") for one in self.databases}
        for role in self.roles:
            own = dict(self.settings(role))
            for name, profile in self.profiles(role).items():
                if name in found and profile in (Profile.WRITE, Profile.OWNER):
                    found[name][role.name] = not is_on(own.get(READ_ONLY, default[name]))
        return found

    def is_ldap(self, role: Role) -> bool:
        """Tell whether a role authenticates by LDAP, as set on it or on one of its groups."""
        return any(one.ldap for one in (role, *self.groups_of(role)))

    def is_dba(self, role: Role) -> bool:
        """Tell whether a role is a DBA, as set on it or on one of its groups."""
        return any(one.dba for one in (role, *self.groups_of(role)))

    @property
    def ldap_accounts(self) -> list[str]:
        """The accounts that authenticate by LDAP."""
        return [role.name for role in self.roles if not role.group and self.is_ldap(role)]

    @property
    def dba_accounts(self) -> list[str]:
        """The accounts that administer the cluster."""
        return [role.name for role in self.roles if not role.group and self.is_dba(role)]

    def networks(self, role: Role) -> tuple[str, ...]:
        """Return the networks that a role may connect from: its own, else its groups'."""
        inherited = (network for group in self.groups_of(role) for network in group.networks)
        return role.networks or tuple(dict.fromkeys(inherited))

    def settings(self, role: Role) -> Pairs:
        """Return a role's session settings; its own override those of its groups."""
        givers = reversed((role, *self.groups_of(role)))
        return tuple({name: value for one in givers for name, value in one.settings}.items())

    def unlimited(self) -> Iterator[tuple[Role, str]]:
        """Yield each role whose restriction is lifted by an empty value, with a French message."""
        for role in self.roles:
            for key, line in role.blank:
                message = f"« {key} » vide lève cette limite : donnez une valeur, ou ôtez la clé"
                yield role, refusal(line, f"{role.name} : {message}")

    def accounts(self, role: Role) -> tuple[str, ...]:
        """Return a role's login names; `db.password` gives a database owner two more.

        A declared role keeps its name, even if it is that of one of these two.
        """
        own = () if role.group else (role.name,)
        if role.name not in self.owners:
            return own
        extra = (suffixed(role.name, end) for end in (SECOND_SUFFIX, READER_SUFFIX))
        return (*own, *(name for name in extra if name not in self.roles_by_name))

    def accesses(self, *, ldap: bool = False) -> list[Access]:
        """Return who may connect to each database, in order, by SCRAM or else by LDAP."""
        # For each database, the accounts are grouped by the networks that they may come from.
        admitted: dict[str, dict[tuple[str, ...], list[str]]] = {}
        for role in self.roles:
            accounts = self.accounts(role)
            if accounts and self.is_ldap(role) == ldap:
                for name in self._reachable_databases(role):
                    by_networks = admitted.setdefault(name, {})
                    by_networks.setdefault(self.networks(role), []).extend(accounts)
        declared = [database.name for database in self.databases]
        return [
            Access(name, tuple(accounts), networks)
            for name in (*declared, LISTING_DATABASE, STATISTICS_DATABASE)
            for networks, accounts in admitted.get(name, {}).items()
        ]

    def _reachable_databases(self, role: Role) -> Iterator[str]:
        everywhere = (*(one.name for one in self.databases), STATISTICS_DATABASE)
        yield from everywhere if self.is_dba(role) else self.profiles(role)
        if any(one.list_databases for one in (role, *self.groups_of(role))):
            yield LISTING_DATABASE


def _highest(one: Profile, other: Profile) -> Profile:
    return max(one, other, key=[*Profile].index)
