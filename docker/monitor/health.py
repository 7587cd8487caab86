"""Publish the node's health: in etcd for the standby and `invoke status`, and for Prometheus."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

from failover.keys import Keys, LeasedKey, read

from citadelle.shared import markers
from citadelle.shared.etcd_keys import HEALTH
from monitor.damage import Damage
from monitor.probe import PERIOD_SECONDS as PROBE_SECONDS
from monitor.probe import Probe
from monitor.readers import Readers
from monitor.repair import Repair
from monitor.space import Space

PERIOD_SECONDS = 1.0
# The timeout is multiplied by this during a stop or restart, whose checkpoint may be long.
STOPPING_FACTOR = 30
# Served by docker/overrides/api.py.
METRICS = Path(markers.METRICS)


class Health:
    """Publish health without using the disk or PostgreSQL, either of which may be blocked."""

    def __init__(
        self, call: Callable[..., Any], probe: Probe, readers: Readers, repair: Repair
    ) -> None:
        self.call, self.probe, self.readers, self.repair = call, probe, readers, repair
        self.node, self.space = probe.node, Space()
        self.damage = Damage(self.node)
        self._full_seconds = 0.0
        self._candidates: list[str] = []
        self.keys = Keys(self.node.prefix, [])
        self._key = LeasedKey(call, f"{self.node.prefix}{HEALTH}{self.node.name}")
        self._passes, self._failing_seconds, self._stall = 0, 0.0, ""
        self._published: dict[str, Any] = {}

    def turn(self) -> float:
        """Read etcd and publish the health; return the seconds until the next update."""
        self.keys = read(self.call, self.node.prefix)
        self.readers.synchronous = self.node.name in self.keys.sync_standbys
        self.readers.standbys.observe(self.keys, self.damage.nodes(self.keys))
        self._stall = self._update_stall()
        health = {
            "stalled": self._stall or self._update_full_disk(),
            "disks": self.space.as_json(),
            "checksum_failures": self.probe.checksum_failures,
            "refused": self.probe.refused,
            "locked": self.readers.locks.holder(),
            "cancelled": self.readers.locks.cancelled(),
            "replay_blocker": self.readers.blocker(),
            "repair": self.repair.doing,
            "repair_blocked": self.repair.blocked,
            "refused_line": self.repair.refused_line,
            **self.readers.standbys.verdict,
        }
        self._key.keep(json.dumps(health))
        METRICS.with_suffix(".new").write_text(self._metrics(health))
        METRICS.with_suffix(".new").replace(METRICS)
        for name, title in (
            ("stalled", "primaire bloqué"),
            ("repair_blocked", "pas de réparation"),
        ):
            if health[name] and health[name] != self._published.get(name):
                logging.warning("%s : %s", title, health[name])
        self._published = health
        return PERIOD_SECONDS

    def _update_stall(self) -> str:
        """Time a primary's failing probe; after the timeout, return the step at which it fails.

        A stall is reported until the probe passes, even if the node has lost the leader lock.
        """
        previous_passes = self._passes
        self._passes = self.probe.passes
        probe_passed = self._passes != previous_passes
        reported_stall = self._stall
        own = self.keys.json(f"members/{self.node.name}")
        running = (own.get("role"), own.get("state")) == ("primary", "running")
        leads = self.keys.primary == self.node.name and (running or self.probe.served)
        if probe_passed or not (leads or reported_stall):
            self._failing_seconds = 0.0
            return ""
        if self.readers.locks.holder():  # the sessions that are open still commit
            self._failing_seconds = 0.0
        # Time is counted in iterations, so a freeze of the whole pod does not count.
        self._failing_seconds += PERIOD_SECONDS
        timeout = self.keys.overload_timeout
        if not running:
            timeout *= STOPPING_FACTOR
        if reported_stall:
            return reported_stall
        if self._failing_seconds >= timeout + PROBE_SECONDS:
            return self.probe.step
        return ""

    def _update_full_disk(self) -> str:
        """Report a stall once a primary's data disk stays full while its standbys have room."""
        keys, previous = self.keys, self._candidates
        self._candidates = [node for node in keys.sync_standbys if keys.priority(node)]
        room = [keys.json(f"{HEALTH}{n}").get("disks", {}).get("room") for n in self._candidates]
        is_full = keys.primary == self.node.name and "data" in self.space.full
        # The delay starts again with each candidate, so that a near one can replace a remote one.
        if is_full and keys.timeout and room and all(room) and self._candidates == previous:
            self._full_seconds += PERIOD_SECONDS
        else:
            self._full_seconds = 0.0
        if self._full_seconds >= keys.overload_timeout:
            return "son disque de données est plein"
        return ""

    def _metrics(self, own: dict[str, Any]) -> str:
        """Return the metrics. Every node reports stalls, as a stalled one may not be scraped."""
        stalled = (
            f'citadelle_primary_stalled{{node="{node}"}} {int(bool(row.get("stalled")))}\n'
            for node, row in self.keys.below(HEALTH).items()
            if node in self.node.settings["etcd3"]["members"]
        )
        promoted = int(self.keys.json("promotion").get("time", 0))
        return (
            f"citadelle_failover_last_timestamp_seconds {promoted}\n"
            f"citadelle_commits_blocked {int(bool(own.get('commits_blocked')))}\n"
            f"citadelle_checksum_failures {own['checksum_failures']}\n"
            f"citadelle_repair_blocked {int(bool(own['repair_blocked']))}\n{''.join(stalled)}"
        )
