"""Record what the retention has removed. Any other file that the repository lacks is lost.

The record holds limits rather than names, so it also covers the files that an earlier release
expired, and those that were lost before their time. Reading it needs no key.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from backup.repository import stanzas
from backup.repository.state_files import replace, stored

from citadelle.shared.repository_layout import STANZA

# A file's name is its path in the repository. The history keeps the manifest of every backup.
BACKUP_FILE = re.compile(
    r"backup/[^/]+/(?:backup\.history/\d{4}/)?(?P<label>\d{8}-\d{6}F(?:_\d{8}-\d{6}[DI])?)[/.].+"
)
# A position is a segment's name, or the timeline of a history file or of a leader's record.
WAL_FILE = re.compile(
    r"archive/[^/]+/\d+-(?P<version>\d+)/(?:[0-9A-F]{16}/|[0-9A-F]{8}-)?"
    r"(?P<position>[0-9A-F]{24}|[0-9A-F]{8})[-.][^/]+"
)
AFTER_ALL_WAL = "F" * 24


@dataclass(frozen=True)
class Record:
    """The oldest backup that the retention keeps, in its stanza; all that precedes has expired."""

    stanza: str = STANZA
    label: str = ""
    # This gives the first segment that is kept, for each version number of that stanza.
    first_segments: Mapping[str, str] = field(default_factory=dict)
    # These later backups were removed because of their damaged pages.
    forgotten: Sequence[str] = ()
    # These stanzas have their own marker, which a full disk does not prevent.
    removed_stanzas: Sequence[str] = ()

    def covers(self, name: str) -> bool:
        """Tell whether a file has expired."""
        stanza = name.partition("/")[2].partition("/")[0]
        if stanza < self.stanza or stanza in self.removed_stanzas:
            return True
        if backup := BACKUP_FILE.fullmatch(name):
            is_older = stanza == self.stanza and backup["label"] < self.label
            return is_older or backup["label"] in self.forgotten
        wal = WAL_FILE.fullmatch(name)
        if not wal or stanza != self.stanza:
            return False
        first = self.first_segments.get(wal["version"], "")
        return wal["position"] < first[: len(wal["position"])]


def _path() -> Path:
    return stanzas.backups(STANZA) / "retention.json"


def read() -> Record:
    """Return the record; without one, nothing has expired but the stanzas that are marked so."""
    return Record(**{**stored(_path()), "removed_stanzas": stanzas.expired()})


def write(record: Record) -> None:
    """Replace the record."""
    if record != read():
        replace(_path(), json.dumps(asdict(record)))
