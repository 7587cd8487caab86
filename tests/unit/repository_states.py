"""Build the state that a backup repository reports."""

from citadelle.shared.repository_layout import STANZA


def state(**fields):
    """Return the state of an empty and sound repository, with these fields replaced."""
    timelines = {"current": 1, "ends": [], "free": 2, "strays": [], "rivals": []}
    found = {"stanza": STANZA, "timelines": timelines, "unexplained": False}
    found |= dict.fromkeys(("archived", "lsn", "since", "drill", "verified"))
    for name in ("backups", "gaps", "damaged_wal", "damaged_histories", "rotating", "expired"):
        found[name] = []
    for name in ("damaged_nodes", "locked", "copies"):
        found[name] = {}
    return found | fields
