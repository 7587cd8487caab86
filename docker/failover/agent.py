"""Decide when this synchronous standby takes the leader lock from an unresponsive primary."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from citadelle.shared.etcd_keys import SUCCESSION
from failover.keys import Keys, LeasedKey, read
from failover.others import (
    ANSWER_SECONDS,
    GONE,
    PROBE_PASSED,
    SILENT,
    TAKEOVER,
    UNREACHABLE,
    WAL_RECEIVED,
    touched_within,
)

# These are the polling intervals while the primary serves, and while this node is no candidate.
POLL_SECONDS = 0.5
IDLE_SECONDS = 2.0
# This is the polling interval while the primary does not serve.
FAST_POLL_SECONDS = 0.1
# A lease may be renewed this much later than Patroni's loop_wait, on a busy machine or a slow link.
LATE_SECONDS = 1
# This node is healthy if its probe, which runs every two seconds, has passed within this time.
PROBE_SECONDS = 5
# A candidate waits this much longer for each synchronous standby that has a higher priority.
HEAD_START_SECONDS = 1


class FailoverAgent:
    """One node's failover agent, which times the primary's silence."""

    def __init__(
        self, name: str, prefix: str, call: Callable[..., Any], ask: Callable[[str, str], str]
    ) -> None:
        self.name, self.prefix, self.call, self.ask = name, prefix, call, ask
        self.keys = Keys(prefix, [])
        self.last_seen_serving = ""  # the name of a primary
        # The primary has failed every check for this long.
        self.failing_seconds = 0.0
        # Neither its Patroni nor its PostgreSQL has listened for this long.
        self.gone_seconds = 0.0
        # This is why the last check failed.
        self.failure = ""
        self.last_message = ""
        # This key tells `invoke status` which primary is being watched.
        self.status_key = LeasedKey(call, f"{prefix}{SUCCESSION}{name}")

    def turn(self) -> float:
        """Check the primary once; return the seconds until the next check."""
        if not self.failing_seconds:
            self._refresh()
        primary, timeout = self.keys.primary, self.keys.timeout
        if self.name not in self.keys.sync_standbys or not timeout:
            self._log_once("ne surveille personne")
            return IDLE_SECONDS
        started, previous = time.monotonic(), self.failure
        self.failure = failure = self._stall_reason() or self.ask(primary, "/primary")
        if not failure:
            self._record_success(primary)
            return POLL_SECONDS
        # The time is capped, so that a freeze of this process does not count as the primary's
        # silence.
        elapsed = min(time.monotonic() - started, ANSWER_SECONDS) + FAST_POLL_SECONDS
        if previous in (SILENT, UNREACHABLE) and failure not in (SILENT, UNREACHABLE):
            # A primary that resumes may answer 503 at first; its silence does not add to that.
            self.failing_seconds = min(self.failing_seconds, self.keys.gone_timeout)
        self.failing_seconds += elapsed
        if failure == GONE:
            self.gone_seconds += elapsed
        else:
            self.gone_seconds = 0.0
        if self._seconds_past_timeout() >= 0:
            evidence = f"{primary} : {failure}, {self._failure_duration()}"
            self._attempt_failover(evidence)
        return FAST_POLL_SECONDS

    def without_etcd(self, error: Exception) -> float:
        """Say that nothing can be decided; return the seconds until the next try."""
        self._log_once("etcd ne répond pas, rien ne peut être décidé", str(error))
        return POLL_SECONDS

    def _refresh(self, *, linearizable: bool = False) -> None:
        self.keys = read(self.call, self.prefix, linearizable=linearizable)

    def _stall_reason(self) -> str:
        """Return why the primary is stalled; empty if our probe fails too, as on shared storage."""
        return self.keys.stalled if touched_within(PROBE_PASSED, PROBE_SECONDS) else ""

    def _seconds_past_timeout(self) -> float:
        """Return how long ago the first of the two timeouts expired; negative if neither has."""
        no_answer = self.failure in (SILENT, UNREACHABLE)
        timeout = self.keys.silent_timeout if no_answer else self.keys.timeout
        return max(
            self.failing_seconds - timeout,
            self.gone_seconds - self.keys.gone_timeout,
        )

    def _failure_duration(self) -> str:
        return f"{self.failing_seconds:.1f} s".replace(".", ",")

    def _reset_timers(self) -> None:
        self.failing_seconds = 0.0
        self.gone_seconds = 0.0

    def _record_success(self, primary: str) -> None:
        """Record that the primary has passed a check."""
        if self.failing_seconds >= self.keys.timeout / 2:
            # A failure this long is worth logging, even if the message repeats the last one.
            self.last_message = ""
        evidence = f"muet {self._failure_duration()}" if self.failing_seconds else ""
        self._log_once(f"surveille {primary}", evidence)
        self.last_seen_serving = primary
        self._reset_timers()
        self.status_key.keep(primary)

    def _attempt_failover(self, evidence: str) -> None:
        """Take the leader lock, or log what prevents it; ``evidence`` is for the log."""
        primary = self.keys.primary
        self._refresh(linearizable=True)
        same_roles = self.keys.primary == primary and self.name in self.keys.sync_standbys
        if not same_roles or not self.keys.timeout:
            # Since the failure began, the roles have changed or this agent was turned off.
            self._reset_timers()
            return
        lease_age = None
        if self.gone_seconds < self.keys.gone_timeout and not self._stall_reason():
            lease_age = self._lease_age()
            evidence += f", bail renouvelé il y a plus de {lease_age} s"
        obstacle = next(self._obstacles(lease_age), "")
        if obstacle:
            # The timers keep running, so the next failed check tries again.
            self._log_once(obstacle, evidence)
            return
        with suppress(OSError):  # nothing may delay the failover
            TAKEOVER.write_text(evidence, encoding="utf-8")
        self.call("/kv/txn", self.keys.takeover(self.name))
        # Read the keys again rather than rely on the reply, which may have been lost.
        self._refresh()
        if self.keys.primary == self.name:
            self._log_once("verrou pris", evidence)
        else:
            self._log_once("le verrou ou /sync vient de changer", evidence)
        self._reset_timers()

    def _obstacles(self, lease_age: int | None) -> Iterator[str]:
        """Yield, in French, the reasons not to take the lock; the remote check comes last.

        ``lease_age`` is None when nothing is left to renew the leader's lease, or when the primary
        itself reports that it is stalled.
        """
        keys = self.keys
        own_priority = keys.priority(self.name)
        config = keys.json("config")
        if config.get("pause"):
            yield "Patroni est en pause (maintenance)"
        if self.last_seen_serving != keys.primary and not keys.stalled:
            yield "jamais vu servir d'ici, son bail décide"
        if f"members/{self.name}" not in keys.rows:
            yield f"le Patroni de {self.name} n'est plus dans etcd"
        if own_priority == 0:
            yield f"{self.name} n'est jamais promu (priorité 0)"
        preferred = [name for name in keys.sync_standbys if keys.priority(name) > own_priority]
        head_start = HEAD_START_SECONDS * len(preferred)
        if self._seconds_past_timeout() < head_start:
            yield "un réplica synchrone préféré passe d'abord"
        if lease_age is not None:
            yield from self._liveness_evidence(lease_age - head_start)
        if why := self.ask(self.name, "/replica"):
            yield f"{self.name} ne peut pas prendre sa place ({why})"

    def _liveness_evidence(self, lease_age: int) -> Iterator[str]:
        """Yield the reasons to believe that the primary is alive, given its lease's age."""
        keys = self.keys
        renewal_interval = int(keys.json("config")["loop_wait"])
        if lease_age < renewal_interval + LATE_SECONDS:
            yield "lien coupé entre nous, ou Patroni est à l'œuvre"
        if lease_age >= keys.overload_timeout:
            return
        if self.failure == SILENT:
            yield "sa machine accepte les connexions : peut-être seulement surchargé"
        if self.failure == UNREACHABLE and touched_within(WAL_RECEIVED, keys.timeout):
            yield "son WAL arrive encore : peut-être seulement surchargé"

    def _lease_age(self) -> int:
        """Return a lower bound, in whole seconds, of the time since the lease was renewed."""
        lease = self.call("/lease/timetolive", {"ID": self.keys.rows["leader"]["lease"]})
        # etcd rounds the remaining time down, so the difference may be up to one second too high.
        # Its JSON leaves out a field that is 0.
        return int(lease.get("grantedTTL", 0)) - int(lease.get("TTL", 0)) - 1

    def _log_once(self, text: str, evidence: str = "") -> None:
        """Log a message unless it repeats the last one; details that vary go in ``evidence``."""
        if text != self.last_message:
            logging.info("succession : %s%s", f"{evidence} ; " if evidence else "", text)
        self.last_message = text
