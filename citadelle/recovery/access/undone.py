"""Record what a restore has undone, so that the next one does not take it for a withdrawal.

A role that was created after the restored instant is absent afterwards, although nobody dropped it.
The record holds password verifiers. It lies beside pg_authid, in a table of the superuser alone.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from dataclasses import asdict, replace
from typing import Any

from citadelle.model.parsing.quoting import literal
from citadelle.recovery.access.snapshot import Account, Snapshot, Undone

TABLE = """
SET LOCAL client_min_messages = warning;
CREATE TABLE IF NOT EXISTS citadelle.undone (record jsonb);
DELETE FROM citadelle.undone;
"""


def record(before: Snapshot, after: Snapshot, declared: Collection[str]) -> Undone:
    """Return the accounts that a restore has changed, and the undeclared databases that it lost."""

    def differing(snapshot: Snapshot, other: Snapshot) -> dict[str, dict[str, Any]]:
        accounts = snapshot.accounts.items()
        return {name: asdict(own) for name, own in accounts if own != other.accounts.get(name)}

    lost = before.in_use - after.databases.keys() - {*declared}
    return {
        "at": before.at,
        "before": differing(before, after),
        "after": differing(after, before),
        "databases": sorted(lost),
    }


def record_sql(content: Undone) -> str:
    """Return the SQL that replaces the record, for one transaction."""
    row = literal(json.dumps(content))
    return f"{TABLE}INSERT INTO citadelle.undone VALUES ({row});\n"  # noqa: S608  # a literal


def without_last_restore(today: Snapshot) -> Snapshot:
    """Return the accounts as they were before the last restore, with the changes made since."""
    before = {name: Account(**one) for name, one in today.undone.get("before", {}).items()}
    after = {name: Account(**one) for name, one in today.undone.get("after", {}).items()}
    accounts = dict(today.accounts)
    for name in before.keys() - after.keys():
        accounts.setdefault(name, before[name])
    for name in after.keys() & today.accounts.keys():
        if name in before:
            accounts[name] = _merged(before[name], after[name], accounts[name])
        elif accounts[name] == after[name]:
            del accounts[name]  # it had been dropped, and only the restore brought it back
    return replace(today, accounts=accounts)


def _merged(before: Account, after: Account, today: Account) -> Account:
    """Give an account back what the restore took. Its password stays the one that is in force."""

    def regained(first: Sequence[str], second: Sequence[str], now: Sequence[str]) -> list[str]:
        return sorted({*now} | ({*first} - {*second}))

    return replace(
        today,
        login=today.login or (before.login and not after.login),
        powers=regained(before.powers, after.powers, today.powers),
        groups=regained(before.groups, after.groups, today.groups),
        databases=regained(before.databases, after.databases, today.databases),
    )
