"""Compute the bounds of the data loss when a replica is promoted by force.

The replica replays commits in the primary's order, each with its timestamp. Anything it lacks was
committed after its last replayed commit and before the lost site stopped, which gives an upper
bound in seconds. In bytes there is only a lower bound: the primary's last position recorded by
Patroni, minus what the replica received. What the primary wrote after that is unknown.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from citadelle.base import numbers
from citadelle.base.numbers import decimal

UNKNOWN = "inconnue"


@dataclass(frozen=True)
class ReplicaProgress:
    """A replica's WAL positions in bytes and its last commit time in UTC; None means unknown."""

    received: int | None
    replayed: int | None
    last_commit: datetime | None


@dataclass(frozen=True)
class LossBound:
    """The possible loss: at least ``missing_bytes``, and the writes from ``since`` to ``until``.

    If ``ended`` is false, the lost site was not seen to stop and may still write after ``until``.
    """

    missing_bytes: int | None
    since: datetime | None
    until: datetime
    ended: bool

    @property
    def seconds(self) -> float | None:
        """How long the lost site may have acknowledged writes that the remote lacks."""
        return None if self.since is None else max(0.0, (self.until - self.since).total_seconds())

    @property
    def known(self) -> bool:
        """Whether both bounds are known and can no longer grow."""
        return self.ended and self.missing_bytes is not None and self.seconds is not None

    def __str__(self) -> str:
        seconds = UNKNOWN
        if self.since is not None and self.seconds is not None:
            seconds = (
                f"au plus {decimal(self.seconds)} s d'écritures, de {format_time(self.since)} à "
                f"{format_time(self.until)}"
            )
            if not self.ended:
                seconds = f"{UNKNOWN}, aucun arrêt constaté ({seconds}, et ce qui suit)"
        return f"{seconds} ; {format_missing(self.missing_bytes)}"


def compute_bound(
    remote: ReplicaProgress, optime: int | None, until: datetime, *, ended: bool = True
) -> LossBound:
    """Compute the bounds; ``optime`` is the primary's last LSN recorded by Patroni, in bytes."""
    missing = None
    if optime is not None and remote.received is not None:
        missing = max(0, optime - remote.received)
    return LossBound(missing, remote.last_commit, until, ended)


def format_missing(missing: int | None) -> str:
    """Describe the missing bytes in French; zero does not mean that nothing is lost."""
    if missing is None:
        return f"octets : {UNKNOWN}"
    if missing == 0:
        return "aucun octet manquant au dernier battement noté ; ensuite, inconnu"
    return f"au moins {numbers.size(missing)} de WAL manquent"


def format_time(moment: datetime) -> str:
    """Format a time in UTC for the operator."""
    return f"{moment.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
