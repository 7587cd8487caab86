"""Decide when this synchronous standby takes the leader lock from an unresponsive primary."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from typing import Any

from failover.keys import Keys, LeasedKey, read
from failover.others import (
    ANSWER_SECONDS,
    GONE,
    PROBE_PASSED,
    SILENT,
    WAL_RECEIVED,
    touched_within,
)

# These are the polling intervals while the primary serves, and while this node is no candidate.
REST_SECONDS = 0.5
IDLE_SECONDS = 2.0
# This is the polling interval while the primary does not serve.
DOUBT_SECONDS = 0.1
# A lease may be renewed this much later than Patroni's loop_wait, on a busy machine or a slow link.
LATE_SECONDS = 1
# Our own node is well if its probe, one every two seconds, passed within this.
PROBE_SECONDS = 5


class Succession:
    """One node's failover agent, which times the primary's silence."""

    def __init__(
        self, name: str, prefix: str, call: Callable[..., Any], ask: Callable[[str, str], str]
    ) -> None:
        self.name, self.prefix, self.call, self.ask = name, prefix, call, ask
        self.keys = Keys(prefix, [])
        self.served = ""  # the last primary that was seen to serve
        self.silent = self.gone = 0.0  # seconds without service; of those, the last without anybody
        self.said = ""
        # This key tells `invoke status` which primary is being watched.
        self.sign = LeasedKey(call, f"{prefix}succession/{name}")

    def turn(self) -> float:
        """Check the primary once; return the seconds until the next check."""
        if not self.silent:
            self._look()
        primary, patience = self.keys.primary, self.keys.patience
        if self.name not in self.keys.heirs or not patience:
            self._say("ne surveille personne")
            return IDLE_SECONDS
        started = time.monotonic()
        why = self._stalled() or self.ask(primary, "/primary")
        if not why:
            self._serves(primary)
            return REST_SECONDS
        # The time is capped, so that a freeze of this process does not count as the primary's
        # silence.
        spent = min(time.monotonic() - started, ANSWER_SECONDS) + DOUBT_SECONDS
        self.silent += spent
        self.gone = self.gone + spent if why == GONE else 0.0
        if self._late() >= 0:
            self._judge(f"{primary} : {why}, {self._duration()}", silent=why == SILENT)
        return DOUBT_SECONDS

    def without_etcd(self, error: Exception) -> float:
        """Say that nothing can be decided; return the seconds until the next try."""
        self._say("etcd ne répond pas, rien ne peut être décidé", str(error))
        return REST_SECONDS

    def _look(self, *, certain: bool = False) -> None:
        self.keys = read(self.call, self.prefix, certain=certain)

    def _stalled(self) -> str:
        """Return why the primary is stalled; empty if our probe fails too, as on shared storage."""
        return self.keys.stalled if touched_within(PROBE_PASSED, PROBE_SECONDS) else ""

    def _late(self) -> float:
        """Return the seconds of silence beyond the timeout, which is halved for GONE."""
        patience = self.keys.patience
        return max(self.silent - patience, self.gone - patience / 2)

    def _duration(self) -> str:
        return f"{self.silent:.1f} s".replace(".", ",")

    def _serves(self, primary: str) -> None:
        if self.silent >= self.keys.patience / 2:
            self.said = ""
        self._say(f"surveille {primary}", f"muet {self._duration()}" if self.silent else "")
        self.served, self.silent, self.gone = primary, 0.0, 0.0
        self.sign.keep(primary)

    def _judge(self, evidence: str, *, silent: bool) -> None:
        """Take the leader lock, or log what prevents it; ``evidence`` is for the log."""
        primary = self.keys.primary
        self._look(certain=True)
        if self.keys.primary == primary and self.name in self.keys.heirs:
            age = None
            if self.gone < self.keys.patience / 2 and not self._stalled():
                age = self._lease_age()
                evidence += f", bail renouvelé il y a plus de {age} s"
            if obstacle := next(self._obstacles(age, silent=silent), ""):
                self._say(obstacle, evidence)
                return
            self.call("/kv/txn", self.keys.takeover(self.name))
            # Read the keys again rather than rely on the reply, which may have been lost.
            self._look()
            taken = self.keys.primary == self.name
            self._say("verrou pris" if taken else "le verrou ou /sync vient de changer", evidence)
        self.silent = self.gone = 0.0

    def _obstacles(self, age: int | None, *, silent: bool) -> Iterator[str]:
        """Yield, in French, the reasons not to take the lock; the remote check comes last.

        ``age`` is the age of the leader's lease. It is None when nothing is left to renew the
        lease, or when the primary itself reports that it is stalled.
        """
        keys, mine = self.keys, self.keys.priority(self.name)
        config = keys.json("config")
        if config.get("pause"):
            yield "Patroni est en pause (maintenance)"
        if self.served != keys.primary and not keys.stalled:
            yield "jamais vu servir d'ici, son bail décide"
        if f"members/{self.name}" not in keys.rows:
            yield f"le Patroni de {self.name} n'est plus dans etcd"
        if not mine:
            yield f"{self.name} n'est jamais promu (priorité 0)"
        if self._late() < sum(keys.priority(name) > mine for name in keys.heirs):
            yield "un réplica synchrone préféré passe d'abord"
        if age is not None:
            yield from self._alive(age, silent=silent)
        if why := self.ask(self.name, "/replica"):
            yield f"{self.name} ne peut pas prendre sa place ({why})"

    def _alive(self, age: int, *, silent: bool) -> Iterator[str]:
        """Yield the reasons to believe that the primary is alive, given its lease's age."""
        keys = self.keys
        if age < int(keys.json("config")["loop_wait"]) + LATE_SECONDS:
            yield "lien coupé entre nous, ou Patroni est à l'œuvre"
        if silent and age < keys.long_patience and touched_within(WAL_RECEIVED, keys.patience):
            yield "son WAL arrive encore : peut-être seulement surchargé"

    def _lease_age(self) -> int:
        """Return since when, at least, the primary has not renewed its lease (whole seconds)."""
        found = self.call("/lease/timetolive", {"ID": self.keys.rows["leader"]["lease"]})
        return int(found.get("grantedTTL", 0)) - int(found["TTL"]) - 1

    def _say(self, text: str, evidence: str = "") -> None:
        """Log a message unless it repeats the last one; details that vary go in ``evidence``."""
        if text != self.said:
            logging.info("succession : %s%s", f"{evidence} ; " if evidence else "", text)
        self.said = text
