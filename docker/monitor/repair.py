"""Repair a replica that stopped replicating: fetch missing WAL, then restart, then copy anew."""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from failover.keys import Keys, encoded, read

from citadelle.shared.etcd_keys import COPY_TIMES, HEALTH

if TYPE_CHECKING:
    from monitor.replica import Replica

PERIOD_SECONDS = 2.0
# After this long without progress the archive is read, and then each further step is taken.
FETCH_SECONDS, STUCK_SECONDS = 8, 40
RESTART, DELTA, FULL = "redémarrage", "restauration delta", "copie du primaire"
# A long operation that restarts more often than this is taken to be failing.
MOST_WORKERS = 6
COPIES_A_DAY, DAY_SECONDS = 4, 86400
# The copy lock lasts long enough for Patroni to report the copy in etcd.
CLAIM_SECONDS = 60
COPYING, ANOTHER = "creating replica", "un autre nœud se recopie d'abord"


class Repair:
    """A replica's repair; ``doing`` and ``blocked`` give its step and obstacle, in French."""

    def __init__(self, name: str, prefix: str, call: Callable[..., Any], replica: Replica) -> None:
        self.name, self.prefix, self.call, self.replica = name, prefix, call, replica
        self.doing = self.blocked = ""
        # PostgreSQL does not start because of this line of postgresql.auto.conf.
        self.refused_line = 0
        self._tried: list[str] = []
        self._marks: set[str] = set()
        self._workers: set[int] = set()
        # Time is counted in iterations, so a freeze of this process does not count as a stall.
        self._stuck_seconds = 0.0

    def turn(self, keys: Keys) -> float:
        """Run one check; return the seconds until the next one."""
        if self.replica.follows() or keys.primary == self.name:
            self._reset()
        elif not (timeline := self._primary_timeline(keys)):
            self._stuck_seconds = 0.0
            self.replica.fetch(0)
        elif keys.json(f"members/{self.name}").get("state") == COPYING:
            fails = self.replica.copies_fail()
            self._stuck_seconds = 0.0
            self.blocked = "sa copie échoue (voir son journal)" if fails else ""
        else:
            self._repair(keys, timeline)
        return PERIOD_SECONDS

    def _repair(self, keys: Keys, timeline: int) -> None:
        """Count the time without progress, and take the step that is due."""
        self._stuck_seconds += PERIOD_SECONDS
        if self.replica.refuses():
            self.replica.resign()  # replay is no progress while logins fail
        elif self._record_progress():
            self._stuck_seconds, self.blocked = 0.0, ""
        begins = self._stuck_seconds >= FETCH_SECONDS and not self.doing
        if begins:
            self.doing = "recherche du WAL manquant"
        if begins or self.refused_line:
            self.blocked, self.refused_line = self.replica.refused_settings()
        # A failover candidate never reads the archive: its promotion would wait for the repository.
        if self.doing and self.name not in keys.sync_standbys:
            self.replica.fetch(timeline)
        else:
            self.replica.fetch(0)
        if self._stuck_seconds >= STUCK_SECONDS:
            self._stuck_seconds = 0.0
            self.blocked = self._next_step(keys.primary)

    def _reset(self) -> None:
        self.replica.repaired()
        self.doing = self.blocked = ""
        self.refused_line = 0
        self._tried = []
        self._marks = set()
        self._workers = set()
        self._stuck_seconds = 0.0

    def _primary_timeline(self, keys: Keys) -> int:
        """Return the timeline of another node that serves as the primary; 0 without one."""
        member = keys.json(f"members/{keys.primary}")
        serves = (member.get("role"), member.get("state")) == ("primary", "running")
        # pg_rewind waits for that checkpoint.
        ready = member.get("checkpoint_after_promote", True) and not keys.stalled
        wanted = keys.primary != self.name and not keys.json("config").get("pause")
        return int(member.get("timeline") or 0) if serves and ready and wanted else 0

    def _record_progress(self) -> bool:
        """Record the replica's activity, and return whether it shows progress."""
        marks, workers = self.replica.activity()
        new = marks - self._marks
        self._marks |= marks
        self._workers |= workers
        working = workers and len(self._workers) <= MOST_WORKERS
        return bool(new or working)

    def _next_step(self, primary: str) -> str:
        """Take the next repair step, or return why it cannot be taken."""
        steps = (RESTART, DELTA, FULL) if self.replica.archives else (RESTART, FULL)
        step = next((step for step in steps if step not in self._tried), "")
        if not step:
            return "une nouvelle copie n'y a rien changé"
        if obstacle := self.replica.obstacle(primary):
            return obstacle
        keys = read(self.call, self.prefix, linearizable=True)
        if keys.primary != primary or not self._primary_timeline(keys):
            return ""
        if step == RESTART:
            self.replica.kill()
        elif obstacle := self._copy(keys, step):
            return obstacle
        logging.info("réparation : %s", step)
        self.doing = step
        self._marks = set()
        self._workers = set()
        self._tried.append(step)
        return ""

    def _copy(self, keys: Keys, step: str) -> str:
        """Start to replace the replica's data, or return why that cannot be done."""
        copy_times = keys.json(COPY_TIMES + self.name).get("times", [])
        copy_times = [moment for moment in copy_times if moment > time.time() - DAY_SECONDS]
        if len(copy_times) >= COPIES_A_DAY:
            return f"déjà recopié {COPIES_A_DAY} fois en 24 heures"
        if reason := self._reason_to_keep_data(keys):
            return reason
        # Reading the source may have taken hours.
        now = read(self.call, self.prefix, linearizable=True)
        if not (self.replica.broken() and self._primary_timeline(now)):
            return "le cluster a changé pendant la lecture du primaire"
        if _copying(now) or not self._take_copy_lock(keys, [*copy_times, time.time()]):
            return ANOTHER
        copied = self.replica.copy(keys.primary, delta=step == DELTA)
        return "" if copied else "Patroni refuse de le recopier"

    def _reason_to_keep_data(self, keys: Keys) -> str:
        """Return why the data must be kept, such as no evidence of damage or no sound source."""
        if not self.replica.broken():
            return "rien ne montre que ses données sont en cause (voir son journal)"
        if self.name in keys.sync_standbys:
            self.replica.resign()
            return "il est encore le réplica synchrone"
        if keys.json(f"{HEALTH}{keys.primary}").get("checksum_failures"):
            return f"{keys.primary} a des pages abîmées, peut-être intactes ici"
        if _copying(keys):
            return ANOTHER
        error = self.replica.unreadable(keys.primary)
        if error:
            return f"{keys.primary} ne se laisse pas copier ({error})"
        return ""

    def _take_copy_lock(self, keys: Keys, times: list[float]) -> bool:
        """Take the copy lock and count the copy, unless it is held or the roles have changed."""
        if keys.text("copying") not in ("", self.name):
            return False
        lease = self.call("/lease/grant", {"TTL": CLAIM_SECONDS})["ID"]
        lock = {"key": keys.key("copying"), "value": encoded(self.name), "lease": lease}
        count = {
            "key": keys.key(COPY_TIMES + self.name),
            "value": encoded(json.dumps({"times": times})),
        }
        body = {
            "compare": keys.unchanged("copying", "leader", "sync"),
            "success": [{"request_put": lock}, {"request_put": count}],
        }
        return bool(self.call("/kv/txn", body).get("succeeded"))


def _copying(keys: Keys) -> bool:
    """Tell whether a node is being copied; one that waits between two failures is not."""
    return any(
        row.get("state") == COPYING and not keys.json(HEALTH + node).get("repair_blocked")
        for node, row in keys.below("members/").items()
    )
