"""Compare who can connect, and do what, before and after a plan. No I/O.

The state before is the catalog's and that of the rules in force. The state after is the same one,
with the plan's changes: what was changed by hand stays as it is.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from ipaddress import IPv4Address
from typing import Any

from citadelle.apply.state import hba_rules
from citadelle.apply.state.hba_rules import Rule
from citadelle.apply.state.sessions import Rights, Session
from citadelle.base.numbers import quantity
from citadelle.base.progress import printable
from citadelle.databases.state import DATABASE, REMOVED, ROLE, Difference, Spec
from citadelle.model.catalog import DBA, Database, Profile
from citadelle.model.parsing.quoting import entry, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
from citadelle.model.topology.credentials import REFUSED_GROUP

CONNECTION = "plus de connexion"
ADDRESSES = "plus de connexion depuis certaines adresses, ou par le même moyen"
WRITES = "plus d'écriture"
# This is what an account loses with each profile, unless it keeps a higher one.
PROFILES = {
    Profile.OWNER: "plus les droits du propriétaire",
    Profile.WRITE: WRITES,
    Profile.READ: "plus de lecture",
}


@dataclass(frozen=True)
class Rules:
    """PostgreSQL's access rules; then its own and the poolers', without the internal ones."""

    server: Sequence[Rule]
    direct: Sequence[Rule]
    pooled: Sequence[Rule]


@dataclass(frozen=True)
class Loss:
    """What an account loses in a database, in French, and how many of its sessions are affected."""

    database: str
    what: str
    account: str
    sessions: int


@dataclass(frozen=True)
class Comparison:
    """``memberships`` are pairs of a role and one of its direct groups."""

    accounts: Mapping[str, Rights]
    memberships: Collection[tuple[str, str]]
    applied: Mapping[tuple[str, str], Spec]
    differences: Sequence[Difference]
    old: Rules
    new: Rules
    sessions: Sequence[Session] = ()

    def losses(self) -> Iterator[Loss]:
        """Yield what each account that can log in today would lose."""
        for account, rights in sorted(self.accounts.items()):
            if not rights.login:
                continue
            for database in sorted(rights.databases):
                if hba_rules.admits_somewhere(self.old.server, account, rights.groups, database):
                    yield from self._in_database(account, database)

    def _in_database(self, account: str, database: str) -> Iterator[Loss]:
        sessions = self._sessions[account, database]
        before, after = self.accounts[account].groups, self._groups_after(account)
        if self._is_shut_out(account, database, after):
            yield Loss(database, CONNECTION, account, len(sessions))
            return
        if self._is_restricted(account, database):
            refused = [one for one in sessions if not self._admits(one, after)]
            yield Loss(database, ADDRESSES, account, len(refused))
        lost = [*self._lost_rights(database, before, after), *self._lost_keys(account, database)]
        for what in dict.fromkeys(lost):
            yield Loss(database, what, account, len(sessions))

    def _is_shut_out(self, account: str, database: str, groups: Collection[str]) -> bool:
        if self._changed((DATABASE, database), "connection_limit") == "0":
            return True
        if self._changed((ROLE, account), "connection_limit") == "0":
            return True
        expires = self._changed((ROLE, account), "expires")
        if expires and datetime.fromisoformat(expires) < datetime.now(UTC):
            return True
        if any(self._changed((ROLE, account), key) for key in (*REMOVED, "group")):
            return True
        if self._changed((ROLE, self._declared_as(account)), "locked"):
            return True
        return not hba_rules.admits_somewhere(self.new.server, account, groups, database)

    def _is_restricted(self, account: str, database: str) -> bool:
        """Tell whether some address, or some means of authentication, no longer serves."""
        own = {account: self.accounts[account].groups}
        direct = hba_rules.restricted(self.old.direct, self.new.direct, own, [database])
        pooled = hba_rules.restricted(self.old.pooled, self.new.pooled, own, [entry(database)])
        return bool(direct or pooled)

    def _admits(self, session: Session, groups: Collection[str]) -> bool:
        address = IPv4Address(session.address)
        return hba_rules.admits(self.new.direct, session.account, groups, session.database, address)

    def _lost_rights(
        self, database: str, before: Collection[str], after: Collection[str]
    ) -> Iterator[str]:
        """Yield the profile and the groups that an account would lose."""
        declared = Database(database, self.applied.get((DATABASE, database), {}).get("owner", ""))
        for profile, what in PROFILES.items():
            if declared.group_role(profile) in after:
                break
            if declared.group_role(profile) in before:
                yield what
        for group in sorted(set(before) - set(after)):
            if group == DBA:
                yield "plus les pouvoirs d'un DBA"
            elif self.applied.get((ROLE, group), {}).get("group"):
                yield f"plus les droits du groupe {group}"

    def _lost_keys(self, account: str, database: str) -> Iterator[str]:
        """Yield what other keys of databases.yml take from an account."""
        role = self._declared_as(account)
        writers = self._changed((DATABASE, database), "accounts") or {}
        wrote = self.applied.get((DATABASE, database), {}).get("accounts", {}).get(role)
        is_reader = account == suffixed(role, READER_SUFFIX)
        if wrote and writers.get(role) is False and not is_reader:
            yield WRITES
        if self._changed((ROLE, account), "replication") == "":
            yield "plus de réplication logique"
        for key, count in (
            ((DATABASE, database), sum(one.database == database for one in self.sessions)),
            ((ROLE, account), sum(one.account == account for one in self.sessions)),
        ):
            limit = self._changed(key, "connection_limit")
            if limit and int(limit) < count:
                yield f"une limite de {limit} connexions, sous les {count} déjà ouvertes"

    def _declared_as(self, account: str) -> str:
        """Return the declared role of an account; an owner has two more, which are not declared."""
        return self._owners.get(account, account)

    @cached_property
    def _owners(self) -> dict[str, str]:
        owners = {
            spec.get("owner", "") for (kind, _), spec in self.applied.items() if kind == DATABASE
        }
        extra = {
            suffixed(one, end): one for one in owners for end in (SECOND_SUFFIX, READER_SUFFIX)
        }
        return {name: owner for name, owner in extra.items() if (ROLE, name) not in self.applied}

    def _changed(self, key: tuple[str, str], name: str) -> Any:  # noqa: ANN401  # a value of a spec
        """Return the new value of a key, empty if it goes; None if the plan leaves it as it is."""
        difference = self._differences.get(key)
        if difference is None or difference.before.get(name) == difference.now.get(name):
            return None
        return difference.now.get(name, "")

    @cached_property
    def _differences(self) -> dict[tuple[str, str], Difference]:
        return {one.key: one for one in self.differences}

    @cached_property
    def _sessions(self) -> dict[tuple[str, str], list[Session]]:
        found = defaultdict(list)
        for session in self.sessions:
            found[session.account, session.database].append(session)
        return found

    @cached_property
    def _direct_groups_after(self) -> dict[str, set[str]]:
        found = defaultdict(set)
        for member, group in self.memberships:
            if not group.startswith(REFUSED_GROUP):
                found[member].add(group)
        for one in self.differences:
            if one.key[0] == ROLE and one.now:
                before, now = (set(spec.get("member_of", ())) for spec in (one.before, one.now))
                found[one.key[1]] -= before - now
                found[one.key[1]] |= now - before
        return found

    def _groups_after(self, account: str) -> set[str]:
        """Return the account itself and its groups after the plan, the indirect ones included."""
        found, pending = {account}, [account]
        while pending:
            further = self._direct_groups_after[pending.pop()] - found
            found |= further
            pending += further
        return found


def describe(losses: Sequence[Loss]) -> str:
    """Say, in French, what is lost in each database, by whom, and in how many open sessions."""
    groups = defaultdict(list)
    for loss in losses:
        groups[loss.database, loss.what].append(loss)
    parts = []
    for (database, what), same in sorted(groups.items()):
        count = sum(loss.sessions for loss in same)
        sessions = quantity(count, "session ouverte") if count else "aucune session ouverte"
        accounts = ", ".join(loss.account for loss in same)
        parts.append(f"dans « {database} », {what} pour {accounts} ({sessions})")
    return printable(" ; ".join(parts))
