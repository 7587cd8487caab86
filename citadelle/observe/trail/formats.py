"""Write an answer as a summary by account, or as CSV for a French spreadsheet."""

from __future__ import annotations

import csv
import functools
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import IO

from citadelle.base.progress import printable
from citadelle.observe.rights import escape_cell
from citadelle.observe.trail.events import Event, local_time
from citadelle.observe.trail.gaps import Gap

EVENT_COLUMNS = (
    "date",
    "fuseau",
    "nœud",
    "compte",
    "base",
    "adresse",
    "application",
    "sorte",
    "objet",
    "texte",
)
# Excel holds 32,767 characters in a cell, and starts another row with the rest.
CELL_LENGTH = 32_000
SHOWN_ADDRESSES = 20
DATE_LENGTH = len("2026-01-02 03:04:05")

Row = Sequence[str | int]


@dataclass
class Account:
    """What one role did, or one operator as the superuser; the times are the log's."""

    user: str
    operator: str
    first: str
    last: str = ""
    kinds: Counter[str] = field(default_factory=Counter)
    addresses: set[str] = field(default_factory=set)

    @property
    def name(self) -> str:
        """The role, with its operator if it has one."""
        return f"{self.user} ({self.operator})" if self.operator else self.user or "-"

    @property
    def as_json(self) -> dict[str, object]:
        """The same values under stable keys."""
        return {
            "user": self.user,
            "operator": self.operator,
            "counts": dict(self.kinds),
            "first": self.first,
            "last": self.last,
            "addresses": sorted(self.addresses),
        }

    def __str__(self) -> str:
        counts = ", ".join(f"{kind} : {number}" for kind, number in self.kinds.most_common())
        period = f"du {local_time(self.first)} au {local_time(self.last)}"
        where = f", depuis {self.shown_addresses()}" if self.addresses else ""
        return f"{printable(self.name)} ({counts})\n    {period}{printable(where)}"

    def shown_addresses(self) -> str:
        """Return the first addresses, and how many others there are."""
        text = ", ".join(sorted(self.addresses)[:SHOWN_ADDRESSES])
        others = len(self.addresses) - SHOWN_ADDRESSES
        return f"{text} et {others} de plus" if others > 0 else text


def summarise(events: Iterable[Event]) -> list[Account]:
    """Return the accounts of some events, the most active first."""
    accounts: dict[tuple[str, str], Account] = {}
    for event in events:
        entry = event.entry
        key = (entry.get("user", ""), event.operator)
        if key not in accounts:
            accounts[key] = Account(*key, first=entry["timestamp"])
        account = accounts[key]
        account.last = entry["timestamp"]
        account.kinds[event.kind] += 1
        if "remote_host" in entry:
            account.addresses.add(entry["remote_host"])
    return sorted(accounts.values(), key=lambda account: (-account.kinds.total(), account.name))


def _text(text: str) -> str:
    """Return a cell that a spreadsheet neither evaluates, nor converts, nor splits."""
    escaped = escape_cell(printable(text))
    return f"{escaped[:CELL_LENGTH]}…" if len(escaped) > CELL_LENGTH else escaped


@functools.lru_cache(maxsize=1024)
def _repeated_texts(*texts: str) -> list[str]:
    return [_text(text) for text in texts]


def event_rows(events: Iterable[Event]) -> Iterator[Row]:
    """Yield the headings, then a row for each event."""
    yield EVENT_COLUMNS
    for event in events:
        moment, entry = event.local_time, event.entry
        client = (entry.get("user", ""), entry.get("dbname", ""), entry.get("remote_host", ""))
        cells = _repeated_texts(event.node, *client, event.application, event.kind, event.target)
        yield (moment[:DATE_LENGTH], f"UTC{moment[DATE_LENGTH:]}", *cells, _text(event.text))


def account_rows(accounts: Iterable[Account], kinds: Sequence[str]) -> Iterator[Row]:
    """Yield the headings, then a row for each account, with a column for each kind of event."""
    yield ("compte", *kinds, "première fois", "dernière fois", "adresses")
    for account in accounts:
        counts = (account.kinds[kind] for kind in kinds)
        times = (local_time(one)[:DATE_LENGTH] for one in (account.first, account.last))
        yield (_text(account.name), *counts, *times, _text(account.shown_addresses()))


def gap_rows(gaps: Iterable[Gap]) -> Iterator[Row]:
    """Yield a row for each gap, since the file may be handed over alone."""
    return ((_text(f"Trace incomplète {gap}"),) for gap in gaps)


def write_csv(stream: IO[str], rows: Iterable[Row]) -> None:
    """Write rows with semicolons, and with quotes around every text."""
    csv.writer(stream, delimiter=";", quoting=csv.QUOTE_NONNUMERIC).writerows(rows)
