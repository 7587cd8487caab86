"""Let pgBackRest take a backup when an earlier one has a label in the future.

A label is the primary's time, and pgBackRest refuses one that does not sort last. The other backup
cannot be deleted, since either clock may be the wrong one. But a label is written in the local time
zone (backupLabelFormat), so a zone that is far enough ahead makes it sort last. The dates of the
backup, which are in UTC, stay true.
"""

from __future__ import annotations

import contextlib
import os
import re
import secrets
import struct
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime

REFUSED = re.compile(r"new backup label '(\S+)' is not later than latest backup label '(\S+)'")
# A label goes a random time past the last one, so that it is not that of a backup which the
# repository has lost, and which a copy still has.
MARGIN_SECONDS = range(60, 1800)


def shift(log: str) -> int:
    """Return the seconds to add to the label that pgBackRest has refused; 0 if it refused none."""
    refused = REFUSED.search(log)
    if not refused:
        return 0
    new, latest = (label.split("_") for label in refused.groups())
    # A label begins with that of its full backup, so only the new one's last part has to move.
    behind = _moment(latest[len(new) - 1]) - _moment(new[-1])
    return int(behind.total_seconds()) + secrets.choice(MARGIN_SECONDS)


def _moment(part: str) -> datetime:
    return datetime.strptime(part.rstrip("FDI"), "%Y%m%d-%H%M%S").replace(tzinfo=UTC)


@contextlib.contextmanager
def shifted(seconds: int) -> Iterator[dict[str, str]]:
    """Yield an environment whose local time is this far ahead of UTC."""
    if not seconds:
        yield dict(os.environ)
        return
    # TZ itself holds 24 hours at most, so this is a zone file without any transition (RFC 8536).
    name = b"LBL\0"
    header = struct.pack(">4s16x6I", b"TZif", 0, 0, 0, 0, 1, len(name))
    with tempfile.NamedTemporaryFile() as zone:
        zone.write(header + struct.pack(">iBB", seconds, 0, 0) + name)
        zone.flush()
        yield os.environ | {"TZ": f":{zone.name}"}
