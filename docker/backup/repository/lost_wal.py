"""Find the WAL that is missing at either end of the archive, where no later segment shows a gap.

A segment is known to have been archived if a backup ends with it, or if an earlier reading saw it.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Mapping, Sequence

from backup.repository import stanzas
from backup.repository.state_files import replace, stored
from backup.repository.wal_index import Range

from citadelle.shared.repository_layout import STANZA


def last_seen(offsets: Mapping[str, int], segments: Iterable[Range]) -> list[Range]:
    """Record the last segment of each timeline, and return those of all readings so far."""
    path = stanzas.backups(STANZA) / "last-segments.json"
    before = stored(path)
    # The versions get other numbers when a stanza expires.
    same_numbers = before.get("stanzas", {}).items() <= offsets.items()
    earlier = [Range(*row) for row in before.get("segments", ())] if same_numbers else []
    last: dict[tuple[int, int], Range] = {}
    for one in sorted([*earlier, *segments], key=lambda one: one.last):
        last[one.version, one.timeline] = one._replace(first=one.last, since=one.until)
    found = sorted(last.values())
    if found != earlier:
        with contextlib.suppress(OSError):  # a restore only reads the repository
            replace(path, json.dumps({"stanzas": offsets, "segments": found}))
    return found


def markers(expected: Iterable[Range], segments: Sequence[Range]) -> list[Range]:
    """Return an empty range just after each expected segment that the archive lacks."""

    def is_present(wanted: Range) -> bool:
        return any(
            (one.version, one.timeline) == (wanted.version, wanted.timeline)
            and one.first <= wanted.last <= one.last
            for one in segments
        )

    return [one._replace(first=one.last + 1) for one in expected if not is_present(one)]
