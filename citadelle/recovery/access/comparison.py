"""Compare restored data with today's files and accounts, and decide what each must become. Pure."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property

from citadelle.databases import state
from citadelle.databases.state import DATABASE, ROLE, State
from citadelle.model.catalog import Role
from citadelle.model.parsing.quoting import suffixed
from citadelle.model.parsing.variables import READER_SUFFIX
from citadelle.model.settings import Settings
from citadelle.recovery.access.snapshot import Account, Snapshot

NEW_ROLE = Account(
    None, login=False, connection_limit=-1, expires="infinity", powers=(), groups=(), databases=()
)


@dataclass(frozen=True)
class Comparison:
    """The restored server (``then`` and ``found``), and ``today``'s if it could be read."""

    s: Settings
    then: Snapshot
    found: State
    today: Snapshot | None
    old_passwords: bool = False

    @cached_property
    def declared(self) -> dict[str, Role]:
        """The declaration that rules each account; an owner's also rules its extra accounts."""
        catalog = self.s.catalog
        return {
            name: role for role in catalog.roles for name in (role.name, *catalog.accounts(role))
        }

    @property
    def absent(self) -> dict[str, int]:
        """The declared databases that the data lack, each with the timeline that has it, or 0."""
        lacking = [name for name in self.s.databases if name not in self.then.databases]
        if self.today is None:
            return {name: self.then.vanished.get(name, 0) for name in lacking}
        # A database that was never created has nothing to lose, so it is created as usual.
        known = {**self.today.vanished, **dict.fromkeys(self.today.databases, self.today.timeline)}
        return {name: known[name] for name in lacking if name in known}

    @property
    def returned(self) -> list[str]:
        """The databases that were dropped since, as far as that can be known."""
        undeclared = [name for name in self.then.databases if name not in self.s.databases]
        if self.today is None:
            return [name for name in undeclared if (DATABASE, name) in self.found.applied]
        return [name for name in undeclared if name not in self.today.in_use]

    @property
    def different(self) -> dict[str, dict[str, str]]:
        """The owner, encoding or locale of each database, where it is not the declared one."""
        present = (one for one in self.s.catalog.databases if one.name in self.then.databases)
        found = {one.name: state.mismatches(one, self.found) for one in present}
        return {name: keys for name, keys in found.items() if keys}

    @property
    def created_accounts(self) -> list[str]:
        """The second and read-only accounts that `db.password` has made."""
        if self.today is None or self.old_passwords:
            return []
        extra = (name for name, role in self.declared.items() if name != role.name)
        return [name for name in extra if name in self.today.accounts]

    def readable_databases(self, reader: str) -> list[str]:
        """Return the restored databases that were opened to a read-only account since."""
        already = self.then.accounts.get(reader, NEW_ROLE).databases
        present = (name for name in self.s.databases if name in self.then.databases)
        return [name for name in present if self.reader_of(name) == reader and name not in already]

    def reader_of(self, database: str) -> str:
        """Return the read-only account that a declared database has today, or an empty name."""
        name = suffixed(self.s.databases[database], READER_SUFFIX)
        return name if database in (self.account_today(name) or NEW_ROLE).databases else ""

    def account_today(self, name: str) -> Account | None:
        """Return a role as it is today, or None if that is unknown or it was dropped."""
        return self.today.accounts.get(name) if self.today else None

    def wanted(self, name: str, restored: Account) -> Account:
        """Return the password, the lock and the powers that a restored role must have."""
        role = self.declared.get(name)
        today = self.account_today(name)
        # A role that the files name was dropped by mistake; any other one, on purpose.
        is_named = role is not None and role.name == name
        if self.today and not (is_named or today):
            return replace(restored, verifier=None, login=False)
        account = restored
        if today:
            powers = [power for power in restored.powers if power in today.powers]
            account = replace(today, powers=powers)
        if self.old_passwords or name == self.s.app_user:
            account = replace(account, verifier=restored.verifier)
        if role is None:
            was_declared = (ROLE, name) in self.found.applied
            return replace(account, login=restored.login and account.login and not was_declared)
        if self.s.catalog.is_ldap(role):
            account = replace(account, verifier=None)
        has_credentials = bool(account.verifier) or self.uses_directory(name)
        is_locked = role.group or not role.login or self._is_locked_by_hand(name, role)
        return replace(account, login=has_credentials and not is_locked)

    def uses_directory(self, name: str) -> bool:
        """Tell whether the site's directory checks an account's password."""
        return name in self.s.catalog.ldap_accounts

    def _is_locked_by_hand(self, name: str, role: Role) -> bool:
        last = self.today if self.today and name in self.today.accounts else self.then
        account = last.accounts.get(name)
        if account is None or account.login or role.name in last.closed:
            return False
        return bool(account.verifier) or self.uses_directory(name)

    def revoked_groups(self, name: str) -> list[str]:
        """Return the groups that a role has left since."""
        if self.today is None:
            return []
        today = self.account_today(name)
        if today is None:
            return []
        # A role that was dropped since may own restored tables, which its members still need.
        existing = (
            group
            for group in self.then.accounts[name].groups
            if group in self.today.accounts or group not in self.then.accounts
        )
        return [group for group in existing if group not in today.groups]
