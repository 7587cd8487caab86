"""What a site must hold after each command. This model imports nothing from the product."""

from collections import defaultdict
from dataclasses import dataclass, field, replace

APP = "app"
SECOND, READER = "_bis", "_lecture"


@dataclass(frozen=True)
class Database:
    """The contents of a database: one row for each step after which it was written to."""

    rows: frozenset = frozenset()
    locale: str = "fr-FR"


@dataclass(frozen=True)
class Instant:
    """The site at a moment to which it can be restored."""

    moment: str
    databases: dict
    passwords: dict


@dataclass
class Model:
    """A site. Each declared database has an owner of its own name."""

    # These are all the databases in PostgreSQL, declared or not.
    databases: dict = field(default_factory=lambda: {APP: Database()})
    # This is the locale of each database that the files declare.
    declared: dict = field(default_factory=lambda: {APP: "fr-FR"})
    # These are each account's password in force, and all those that it ever had.
    passwords: dict = field(default_factory=dict)
    given: dict = field(default_factory=lambda: defaultdict(list))
    locked: set = field(default_factory=set)
    # The instants are keyed by the number of the step that they follow.
    instants: dict = field(default_factory=dict)
    # These are the last contents of the declared databases that a restore has removed.
    removed: dict = field(default_factory=dict)
    data_put_aside: bool = False
    before_upgrade: Instant | None = None
    major: int = 17
    fourth_node: bool = False
    encrypted: bool = False
    site_authority: bool = False
    # These nodes have a dedicated disk.
    on_disk: set = field(default_factory=set)
    updated: bool = False
    # These nodes are frozen, or lost with their site.
    away: tuple = ()
    # None means that the last commands may or may not have changed what a vault holds.
    vault_outdated: bool | None = True
    # This is what the previous workstation declared when the operator left it.
    declared_elsewhere: dict | None = None

    @property
    def present(self):
        """The declared databases that exist."""
        return sorted(self.declared.keys() & self.databases.keys())

    @property
    def absent(self):
        """The declared databases that do not exist."""
        return sorted(self.declared.keys() - self.databases.keys())

    @property
    def kept(self):
        """The former states that the restore of one database has kept."""
        return sorted(name for name in self.databases if "_avant_" in name)

    @property
    def returned(self):
        """The dropped databases that a restore has brought back."""
        return sorted(self.databases.keys() - self.declared.keys() - {*self.kept})

    @property
    def different(self):
        """The databases whose locale is not the declared one."""
        return [name for name in self.present if self.databases[name].locale != self.declared[name]]

    def add(self, name, database):
        self.databases[name] = database
        self.declared[name] = database.locale

    def drop(self, name):
        for known in (self.databases, self.declared, self.removed):
            known.pop(name, None)
        for suffix in ("", SECOND, READER):
            self.passwords.pop(name + suffix, None)

    def write(self, name, row):
        self.databases[name] = replace(self.databases[name], rows=self.databases[name].rows | {row})

    def give(self, account, password):
        self.passwords[account] = password
        self.given[account].append(password)

    def gets_in(self, account, password):
        name = database_of(account)
        is_open = name in self.present and name not in self.locked
        return is_open and password == self.passwords.get(account)

    def instant(self, moment):
        return Instant(moment, dict(self.databases), dict(self.passwords))

    def go_back(self, then, *, old_passwords=False):
        """Take the data of an instant. Declarations, locks and passwords stay those of today."""
        last_contents = self.removed | self.databases
        self.databases = dict(then.databases)
        self.removed = {name: last_contents[name] for name in self.absent if name in last_contents}
        if old_passwords:
            old = {a: p for a, p in then.passwords.items() if a in self.passwords | self.declared}
            self.passwords = old | {APP: self.passwords[APP]}


def database_of(account):
    return account.removesuffix(SECOND).removesuffix(READER)
