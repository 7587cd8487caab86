"""List again in backup.info the backups whose folders came back from an off-site copy."""

from __future__ import annotations

import sys

from backup.repository import contents, retention, stanzas, write_lock


def relist() -> None:
    """Have pgBackRest rebuild its list, which it does from the manifests at each expiry."""
    with write_lock.held():
        known = contents.info()
        listed = {backup["label"] for backup in known["backup"]}
        for name in known["stanzas"]:
            if {*stanzas.finished_backups(name)} - listed:
                retention.run_expire(name, retention.KEEP_ALL)


if __name__ == "__main__":
    try:
        relist()
    except OSError as error:  # an operator reads it
        sys.exit(str(error))
