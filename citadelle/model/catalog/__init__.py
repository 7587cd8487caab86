"""The applications' databases and roles, as ``databases.yml`` and ``.env`` declare them."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from enum import StrEnum

from citadelle.model.parsing.quoting import suffixed
from citadelle.model.parsing.variables import READER, SECOND

FILE = "databases.yml"
# Where a role with `list_databases` reads pg_database; new databases come from template0.
LISTING = "template1"
# The role that has the rights of `dba`; PostgreSQL's own that it is in; where it reads statistics.
DBA = "citadelle_dba"
DBA_POWERS = (
    *("pg_monitor", "pg_signal_backend", "pg_maintain", "pg_checkpoint"),
    "pg_use_reserved_connections",
)
STATISTICS = "postgres"

# What a transaction pool does about session state whose loss would change results.
SESSION_STATES = ("refus", "avertissement")

Pairs = tuple[tuple[str, str], ...]


def refusal(line: int, text: str) -> str:
    """Return what is wrong at a line of the file; line 0 is a database of ``.env``."""
    return f"{FILE}, ligne {line} : {text}" if line else text


class Profile(StrEnum):
    """What a role may do in a database, from the least to the most."""

    CONNECT = "connect"
    READ = "read-only"
    WRITE = "read-write"
    OWNER = "owner"


# Those that a role of their own carries.
SHARED = (Profile.CONNECT, Profile.READ, Profile.WRITE)


@dataclass(frozen=True)
class Extension:
    """One extension; without ``schema``, the one that it demands, else ``public``."""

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
    """A server of postgres_fdw."""

    name: str
    database: str
    address: str
    port: int = 5432
    line: int = field(default=0, compare=False, repr=False)

    @property
    def relay_port(self) -> int:
        """Where pods call it, at the container that leads out; other servers do not move it."""
        return 20000 + zlib.crc32(f"{self.address}:{self.port}".encode()) % 10000


@dataclass(frozen=True)
class Database:
    """One database; an empty ``locale`` is APP_LOCALE, a ``pool_size`` of 0 follows the demand."""

    name: str
    owner: str = ""
    encoding: str = ""
    locale: str = ""
    extensions: tuple[Extension, ...] = ()
    settings: Pairs = ()
    pool_mode: str = "transaction"
    pool_size: int = 0
    # Empty: as PGBOUNCER_SESSION_STATE. Not in repr, whose digest earlier releases have stored.
    session_state: str = field(default="", repr=False)
    # Locales of libc; the first takes the place of ``locale``.
    lc_collate: str = field(default="", repr=False)
    lc_ctype: str = field(default="", repr=False)
    # Tables as schema.table, each with the rights whose use the audit trail records.
    audited: Pairs = ()
    slots: tuple[Slot, ...] = ()
    servers: tuple[Server, ...] = ()
    line: int = field(default=0, compare=False, repr=False)

    def holder(self, profile: Profile) -> str:
        """Return the role that has a profile's rights here; its members inherit them."""
        return self.owner if profile is Profile.OWNER else suffixed(self.name, f":{profile}")


@dataclass(frozen=True)
class Role:
    """An account, or a group; no ``networks`` is anywhere, ``expires`` its last day (ISO)."""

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
    settings: Pairs = field(default=(), repr=False)
    # The limits that the file names and leaves empty, each with its line.
    blank: tuple[tuple[str, int], ...] = field(default=(), compare=False, repr=False)
    line: int = field(default=0, compare=False, repr=False)


@dataclass(frozen=True)
class Access:
    """Accounts that enter a database from the same networks; none is anywhere."""

    database: str
    accounts: tuple[str, ...]
    networks: tuple[str, ...] = ()


@dataclass(frozen=True)
class Catalog:
    """Databases and roles, in the order of the file."""

    databases: tuple[Database, ...] = ()
    roles: tuple[Role, ...] = ()

    def over(self, implied: tuple[Database, ...]) -> Catalog:
        """Return it with the databases of ``.env`` first, and with every role that it names."""
        known = {one.name: one for one in implied}
        for one in self.databases:
            under = known.get(one.name, Database(one.name, one.name))
            audited = (*under.audited, *one.audited)
            known[one.name] = replace(one, owner=one.owner or under.owner, audited=audited)
        roles = {role.name: role for role in self.roles}
        for one in known.values():
            readers = ((slot.role, Profile.READ) for slot in one.slots)
            for name, profile in ((one.owner, Profile.OWNER), *readers):
                role = roles.get(name, Role(name, line=one.line))
                given = dict(role.databases)
                given[one.name] = _most(profile, given.get(one.name, profile))
                roles[name] = replace(role, databases=tuple(given.items()))
        for role in self.roles:
            for name in role.groups:
                roles.setdefault(name, Role(name, group=True, line=role.line))
        return Catalog(tuple(known.values()), tuple(roles.values()))

    def database(self, name: str) -> Database:
        """Return one; KeyError when there is none of this name."""
        return {one.name: one for one in self.databases}[name]

    @property
    def slots(self) -> tuple[Slot, ...]:
        """Those of every database."""
        return tuple(slot for one in self.databases for slot in one.slots)

    @property
    def foreign(self) -> dict[int, tuple[str, int]]:
        """The address and port of each foreign server, by its port at the relay."""
        return {s.relay_port: (s.address, s.port) for one in self.databases for s in one.servers}

    def having(self, extension: str) -> list[Database]:
        """Return the databases that declare an extension."""
        return [one for one in self.databases if extension in (e.name for e in one.extensions)]

    def groups_of(self, role: Role) -> list[Role]:
        """Return the groups that a role is in, through other groups too."""
        found = [*role.groups]
        known = {one.name: one for one in self.roles} if found else {}
        for name in found:
            found += [group for group in known[name].groups if group not in found]
        return [known[name] for name in found]

    def profiles(self, role: Role) -> dict[str, Profile]:
        """Return the most that a role may do in each database, by itself or by its groups."""
        found: dict[str, Profile] = {}
        for one in (role, *self.groups_of(role)):
            for name, profile in one.databases:
                found[name] = _most(profile, found.get(name, profile))
        return found

    def is_ldap(self, role: Role) -> bool:
        """Tell whether the directory checks a role's password, as it or one of its groups says."""
        return any(one.ldap for one in (role, *self.groups_of(role)))

    def is_dba(self, role: Role) -> bool:
        """Tell whether a role administers the cluster, by itself or by its groups."""
        return any(one.dba for one in (role, *self.groups_of(role)))

    @property
    def ldap_accounts(self) -> list[str]:
        """Those whose password the directory checks."""
        return [role.name for role in self.roles if not role.group and self.is_ldap(role)]

    @property
    def dba_accounts(self) -> list[str]:
        """Those that administer the cluster."""
        return [role.name for role in self.roles if not role.group and self.is_dba(role)]

    def networks(self, role: Role) -> tuple[str, ...]:
        """Return from where a role enters: its own networks, else those of its groups."""
        inherited = (network for group in self.groups_of(role) for network in group.networks)
        return role.networks or tuple(dict.fromkeys(inherited))

    def settings(self, role: Role) -> Pairs:
        """Return those of a role's sessions: its own, over those of its groups."""
        givers = reversed((role, *self.groups_of(role)))
        return tuple({name: value for one in givers for name, value in one.settings}.items())

    def unlimited(self) -> Iterator[tuple[Role, str]]:
        """Yield the roles that an empty value leaves without a limit, and why, in French."""
        for role in self.roles:
            for key, line in role.blank:
                said = f"« {key} » vide lève cette limite : donnez une valeur, ou ôtez la clé"
                yield role, refusal(line, f"{role.name} : {said}")

    def accounts(self, role: Role) -> tuple[str, ...]:
        """Return the names under which a role logs in: `db.password` gives an owner two more."""
        own = () if role.group else (role.name,)
        if all(one.owner != role.name for one in self.databases):
            return own
        return (*own, suffixed(role.name, SECOND), suffixed(role.name, READER))

    def accesses(self, *, ldap: bool = False) -> list[Access]:
        """Return who enters where by SCRAM, or by the directory, in the order of the databases."""
        found: dict[str, dict[tuple[str, ...], list[str]]] = {}
        for role in self.roles:
            if (accounts := self.accounts(role)) and self.is_ldap(role) == ldap:
                for name in self._entered(role):
                    found.setdefault(name, {}).setdefault(self.networks(role), []).extend(accounts)
        return [
            Access(name, tuple(accounts), networks)
            for name in (*(one.name for one in self.databases), LISTING, STATISTICS)
            for networks, accounts in found.get(name, {}).items()
        ]

    def _entered(self, role: Role) -> Iterator[str]:
        everywhere = (*(one.name for one in self.databases), STATISTICS)
        yield from everywhere if self.is_dba(role) else self.profiles(role)
        if any(one.list_databases for one in (role, *self.groups_of(role))):
            yield LISTING


def _most(one: Profile, other: Profile) -> Profile:
    return max(one, other, key=[*Profile].index)
