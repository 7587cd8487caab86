"""Set this node's `nosync` and `nofailover` tags for as long as there is a reason for them."""

from __future__ import annotations

from pathlib import Path

from failover.keys import Keys
from failover.others import touched_within

from citadelle.shared import markers
from citadelle.shared.etcd_keys import HEALTH
from monitor.node import wake_patroni

PERIOD_SECONDS = 0.25
NOSYNC_VERDICTS = ("behind", "excluded", "replaced")
# Read by docker/overrides/promotion.py.
NOSYNC = Path(markers.NOSYNC)
NOFAILOVER = Path(markers.NOFAILOVER)
# The repair keeps this file until the replica is sound again (replica.py).
RESIGNED = Path("/run/patroni/resigned")
# `invoke prove.wan` touches this file again and again, so that it expires if that command dies.
TRIAL, TRIAL_SECONDS = Path(markers.REMOTE_TRIAL), 30


class Nosync:
    """Follow the primary's verdict (eligibility.py), in a separate thread as Patroni may hang."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._tagged: set[str] = set()

    def turn(self, keys: Keys) -> float:
        """Run one check; return the seconds until the next one."""
        verdict = keys.json(f"{HEALTH}{keys.primary}")
        # Without a verdict the file is left to expire: it matters most once the primary is lost.
        if self.name in verdict.get("nofailover", ()):
            NOFAILOVER.touch()
        elif "nofailover" in verdict:
            NOFAILOVER.unlink(missing_ok=True)
        is_named = any(self.name in verdict.get(kind, ()) for kind in NOSYNC_VERDICTS)
        wanted = is_named or RESIGNED.exists() or touched_within(TRIAL, TRIAL_SECONDS)
        if wanted and not NOSYNC.exists():
            NOSYNC.touch()
            wake_patroni()
        elif not wanted and NOSYNC.exists():
            NOSYNC.unlink()
            wake_patroni()
        # The primary acts on a new tag at once, since commits may be waiting for that standby.
        previous, members = self._tagged, keys.below("members/")
        self._tagged = {name for name, row in members.items() if row.get("tags", {}).get("nosync")}
        if keys.primary == self.name and self._tagged - previous:
            wake_patroni()
        return PERIOD_SECONDS
