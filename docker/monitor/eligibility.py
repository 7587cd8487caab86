"""Decide, on the primary, which standbys should not be synchronous for now.

Patroni takes any standby that streams, whatever its lag, and gives the place back to a higher
sync_priority at once. Commits then wait for the whole lag, and nobody can be promoted during each
exchange. A standby that is named here sets its own `nosync` tag (nosync.py).

Time is counted in checks, so that a freeze of the primary does not count against a standby.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import NamedTuple

PERIOD_SECONDS = 0.5
# A standby is late by one check if it lacks WAL that the primary already had at the previous one.
LATE_CHECKS, BEHIND_CHECKS, STALLED_CHECKS = 2, 3, 5
# A synchronous standby is set aside after one stall, or after this many lesser incidents.
MOST_INCIDENTS, INCIDENT_CHECKS = 3, round(30 / PERIOD_SECONDS)
# It must then be well for this long, or for longer if it has only just got its place back.
WELL_CHECKS = round(20 / PERIOD_SECONDS)
WELL_AGAIN_CHECKS = round(65 / PERIOD_SECONDS)
RELAPSE_CHECKS = round(300 / PERIOD_SECONDS)
LOSES_PACKETS = "des paquets se perdent entre le primaire et lui"
STALLS = "il a tardé à acquitter les commits"


class Standby(NamedTuple):
    """A connected standby: its flushed WAL position, and whether TCP is retransmitting to it."""

    flushed: int
    retransmits: bool


class Roles(NamedTuple):
    """The standbys in /sync, those that could be synchronous and promoted, and how many must be."""

    synchronous: Collection[str] = ()
    candidates: Collection[str] = ()
    wanted: int = 1
    is_strict: bool = False
    # The nodes that are known to have damaged pages.
    damaged: Collection[str] = ()

    def sound_candidates(self) -> set[str]:
        """Return the candidates that have no known damage."""
        return {name for name in self.candidates if name not in self.damaged}

    def not_to_promote(self) -> set[str]:
        """Return the damaged standbys in /sync, if a sound one there can be promoted instead."""
        if self.sound_candidates().isdisjoint(self.synchronous):
            return set()
        return {name for name in self.synchronous if name in self.damaged}


@dataclass
class Exclusion:
    """Why a standby is set aside, and for how many checks it has to be well."""

    reason: str
    required: int
    well: int = 0


class Eligibility:
    """The standbys that are too far ``behind`` to become synchronous, and those set aside."""

    def __init__(self) -> None:
        self.behind: set[str] = set()
        self.excluded: dict[str, Exclusion] = {}
        # These have damaged pages, and sound standbys take their place.
        self.replaced: set[str] = set()
        self._checks_before_replacing = 0
        self._check = 0
        self._positions = deque[int](maxlen=STALLED_CHECKS)
        self._troubled: set[str] = set()
        self._incidents: dict[str, list[int]] = {}
        self._released: dict[str, int] = {}

    def update(self, position: int, standbys: Mapping[str, Standby], roles: Roles) -> None:
        """Take one check into account; ``position`` is the primary's flushed WAL position."""
        self._check += 1
        lags = {
            name: sum(past > standby.flushed for past in self._positions)
            for name, standby in standbys.items()
        }
        self._positions.append(position)
        # A standby in /sync is left there: it may be promoted, which matters more than its speed.
        self.behind = {
            name
            for name, lag in lags.items()
            if name not in roles.synchronous
            and (lag >= BEHIND_CHECKS or (lag and name in self.behind))
        }
        troubled = {name for name, lag in lags.items() if lag >= LATE_CHECKS}
        troubled |= {name for name, standby in standbys.items() if standby.retransmits}
        usable = {name for name in roles.candidates if name in lags and name not in self.excluded}
        # SYNCHRONOUS_STRICT and REMOTE_REPLICATION=synchrone prefer waiting to having fewer copies.
        if (roles.is_strict or roles.wanted > 1) and len(usable - self.behind) < roles.wanted:
            self.behind = set()
        # A trouble that the substitutes share comes from the load, or from the primary itself.
        to_blame = troubled if len(usable - troubled) >= roles.wanted else set()
        if sum(lags[name] < STALLED_CHECKS for name in usable) < roles.wanted:
            self.excluded = {}
        self._count_recovery(standbys, to_blame)
        for name in to_blame.intersection(roles.synchronous) - self.excluded.keys():
            if self._has_too_many_incidents(name) or lags[name] >= STALLED_CHECKS:
                self._exclude(name, standbys[name])
        self._troubled = troubled
        following = {name for name, lag in lags.items() if lag < STALLED_CHECKS}
        self._replace_damaged(following, roles)

    def _replace_damaged(self, following: set[str], roles: Roles) -> None:
        """Set the damaged nodes aside while enough sound ones follow: two copies come first."""
        substitutes = (roles.sound_candidates() & following) - self.behind - self.excluded.keys()
        if len(substitutes) < roles.wanted:
            # Substitutes that have failed must be well for a while before the next exchange.
            if self.replaced or self._checks_before_replacing:
                self._checks_before_replacing = WELL_CHECKS
            self.replaced = set()
        elif self._checks_before_replacing:
            self._checks_before_replacing -= 1
        else:
            self.replaced = set(roles.damaged)

    def _count_recovery(self, standbys: Mapping[str, Standby], to_blame: Collection[str]) -> None:
        """Release the standbys that have been well for long enough."""
        for name, exclusion in list(self.excluded.items()):
            if name in to_blame:
                exclusion.well = 0
                if standbys[name].retransmits:
                    exclusion.reason = LOSES_PACKETS
            elif name in standbys:
                exclusion.well += 1
            if exclusion.well >= exclusion.required:
                del self.excluded[name]
                self._released[name] = self._check

    def _has_too_many_incidents(self, name: str) -> bool:
        """Record the start of an incident, and count the recent ones."""
        recent = [at for at in self._incidents.get(name, []) if at > self._check - INCIDENT_CHECKS]
        if name not in self._troubled:
            recent.append(self._check)
        self._incidents[name] = recent
        return len(recent) >= MOST_INCIDENTS

    def _exclude(self, name: str, standby: Standby) -> None:
        relapsed = name in self._released and self._check < self._released[name] + RELAPSE_CHECKS
        self.excluded[name] = Exclusion(
            LOSES_PACKETS if standby.retransmits else STALLS,
            WELL_AGAIN_CHECKS if relapsed else WELL_CHECKS,
        )
        del self._incidents[name]
