"""Evaluate the access rules of PostgreSQL or PgBouncer, and compare two versions. No I/O.

Only the syntax that config/ writes is understood.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

FIELD = re.compile(r'(?:"[^"]*"|[^\s"])+')
NAME = re.compile(r'(?:"[^"]*"|[^,"])+')
ALL, REJECT, ANYWHERE = "all", "reject", "0.0.0.0/0"


@dataclass(frozen=True)
class Rule:
    """One `hostssl` line; ``method`` includes its options."""

    databases: frozenset[str]
    users: frozenset[str]
    network: IPv4Network
    method: str


def parse(text: str) -> list[Rule]:
    """Return the rules for TLS connections, in order."""
    rules = []
    for line in text.splitlines():
        if line.startswith("hostssl"):
            _, databases, users, address, *method = FIELD.findall(line)
            network = IPv4Network(ANYWHERE if address == ALL else address)
            rules.append(Rule(_names(databases), _names(users), network, " ".join(method)))
    return rules


def _names(field: str) -> frozenset[str]:
    return frozenset(
        name[1:-1].replace('""', '"') if name.startswith('"') else name
        for name in NAME.findall(field)
    )


def databases(rules: Sequence[Rule]) -> set[str]:
    """Return the databases that rules name; `all` stands for those that none names."""
    return {name for rule in rules for name in rule.databases}


def restricted(
    old: Sequence[Rule],
    new: Sequence[Rule],
    accounts: Mapping[str, Collection[str]],
    among: Collection[str],
) -> list[str]:
    """Return the accounts that ``old`` admits to one of these databases, and ``new`` does not.

    ``accounts`` gives the groups of each. Another method of authentication is also a restriction.
    """
    found = []
    for account, groups in accounts.items():
        names = _user_names(account, groups)
        before = [rule for rule in old if rule.users & names]
        after = [rule for rule in new if rule.users & names]
        if before != after and any(_loses_access(before, after, name) for name in among):
            found.append(account)
    return found


def admits(
    rules: Sequence[Rule],
    account: str,
    groups: Collection[str],
    database: str,
    address: IPv4Address,
) -> bool:
    """Tell whether the first rule that matches a client lets it authenticate."""
    names = _user_names(account, groups)
    own = [rule for rule in rules if rule.users & names and rule.databases & {ALL, database}]
    return _method(own, address) != REJECT


def admits_somewhere(
    rules: Sequence[Rule], account: str, groups: Collection[str], database: str
) -> bool:
    """Tell whether a client may authenticate from at least one address."""
    names = _user_names(account, groups)
    own = [rule for rule in rules if rule.users & names and rule.databases & {ALL, database}]
    return _loses_access(own, [], database)


def _user_names(account: str, groups: Collection[str]) -> set[str]:
    return {ALL, account, *(f"+{group}" for group in (account, *groups))}


def _loses_access(old: Sequence[Rule], new: Sequence[Rule], database: str) -> bool:
    before = [rule for rule in old if rule.databases & {ALL, database}]
    after = [rule for rule in new if rule.databases & {ALL, database}]
    # The first matching rule can only change where a network begins or ends.
    networks = {rule.network for rule in (*before, *after)}
    starts = {int(network[0]) for network in networks}
    ends = {(int(network[-1]) + 1) % 2**32 for network in networks}
    return any(
        _method(before, address) not in (REJECT, _method(after, address))
        for address in map(IPv4Address, starts | ends)
    )


def _method(rules: Sequence[Rule], address: IPv4Address) -> str:
    return next((rule.method for rule in rules if address in rule.network), REJECT)
