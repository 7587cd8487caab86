"""One node's readiness to succeed the primary."""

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

# Between two looks at a primary that serves, and at etcd while there is nobody to succeed.
REST_SECONDS = 0.5
IDLE_SECONDS = 2.0
# Between two looks at one that does not.
DOUBT_SECONDS = 0.1
# What a lease may be older than Patroni's round: two busy cores, a slow line.
LATE_SECONDS = 1
# Our own node is well if its probe, one every two seconds, passed within this.
PROBE_SECONDS = 5


class Succession:
    """One node's readiness to succeed the primary, and its patience."""

    def __init__(
        self, name: str, prefix: str, call: Callable[..., Any], ask: Callable[[str, str], str]
    ) -> None:
        self.name, self.prefix, self.call, self.ask = name, prefix, call, ask
        self.keys = Keys(prefix, [])
        self.served = ""  # the last primary that was seen to serve
        self.silent = self.gone = 0.0  # seconds without service; of those, the last without anybody
        self.said = ""
        # Tells `invoke status` who is watched.
        self.sign = LeasedKey(call, f"{prefix}succession/{name}")

    def turn(self) -> float:
        """Look once; return the seconds until the next look."""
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
        # Bounded: time that this very process was frozen for is no silence of the primary.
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
        """Return why the primary serves nobody; nothing if we are no better, as on one storage."""
        return self.keys.stalled if touched_within(PROBE_PASSED, PROBE_SECONDS) else ""

    def _late(self) -> float:
        """Return the silence beyond our patience, in seconds; half of it is enough for GONE."""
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
        """Take the lock, or say what speaks against it; ``evidence`` is for the log."""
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
            # Not the answer, which may have been lost on its way.
            self._look()
            taken = self.keys.primary == self.name
            self._say("verrou pris" if taken else "le verrou ou /sync vient de changer", evidence)
        self.silent = self.gone = 0.0

    def _obstacles(self, age: int | None, *, silent: bool) -> Iterator[str]:
        """Yield why the primary is left to its lease, in French; others are asked last.

        ``age`` is that of the lease, which does not count when nobody is there to renew it, nor
        when the primary says itself that it is stalled.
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
        """Yield why a lease of this age is not abandoned."""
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
        """Write one line, unless it was the last one; what varies is in ``evidence``."""
        if text != self.said:
            logging.info("succession : %s%s", f"{evidence} ; " if evidence else "", text)
        self.said = text
