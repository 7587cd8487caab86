"""Read Patroni's keys in etcd, and build the transaction that takes the leader lock."""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Callable
from typing import Any

from citadelle.shared.etcd_keys import HEALTH

# A leased key expires this long after its process stops renewing it.
LEASE_SECONDS = 10


class Keys:
    """Patroni's keys in etcd at one moment, by their names below its prefix."""

    def __init__(self, prefix: str, found: list[dict[str, Any]]) -> None:
        self.prefix = prefix
        self.rows = {decoded(row["key"]).removeprefix(prefix): row for row in found}

    def text(self, name: str) -> str:
        """Return a key's value; empty when there is no such key."""
        return decoded(self.rows.get(name, {}).get("value", ""))

    def json(self, name: str) -> dict[str, Any]:
        """Return a key's value, which Patroni writes in JSON."""
        found: dict[str, Any] = json.loads(self.text(name) or "{}")
        return found

    def below(self, folder: str) -> dict[str, dict[str, Any]]:
        """Return the values of the keys under a prefix, by the rest of their names."""
        names = (name for name in self.rows if name.startswith(folder))
        return {name.removeprefix(folder): self.json(name) for name in names}

    def key(self, name: str) -> str:
        """Return a key's full name, encoded for etcd."""
        return encoded(f"{self.prefix}{name}")

    def unchanged(self, *names: str) -> list[dict[str, Any]]:
        """Return the conditions that these keys are as they were read, or still absent."""
        revisions = {name: self.rows.get(name, {}).get("mod_revision", "0") for name in names}
        return [
            {"key": self.key(name), "target": "MOD", "mod_revision": revision}
            for name, revision in revisions.items()
        ]

    @property
    def primary(self) -> str:
        """The node that holds the lock."""
        return self.text("leader")

    @property
    def sync_standbys(self) -> list[str]:
        """The failover candidates: standbys that every commit waits for (none with a quorum)."""
        sync = self.json("sync")
        if sync.get("leader") != self.primary or sync.get("quorum"):
            return []
        return [name for name in (sync.get("sync_standby") or "").split(",") if name]

    @property
    def timeout(self) -> float:
        """The seconds of silence allowed to a primary (SUCCESSION_SECONDS); 0 means no limit."""
        return float(self.json("config").get("succession_seconds", 0))

    @property
    def gone_timeout(self) -> float:
        """The shorter timeout for a primary on which neither Patroni nor PostgreSQL listens."""
        return self.timeout / 2

    @property
    def silent_timeout(self) -> float:
        """The timeout for a primary that gives no answer at all (SILENT_MACHINE_SECONDS)."""
        return max(self.timeout, float(self.json("config").get("silent_machine_seconds", 0)))

    @property
    def overload_timeout(self) -> float:
        """The timeout for a primary that may only be overloaded; it matches HAProxy's `fall`."""
        return 5 * max(self.timeout, 2)

    @property
    def stalled(self) -> str:
        """The stall that the primary's own monitor reports; empty if it reports none."""
        return str(self.json(f"{HEALTH}{self.primary}").get("stalled", ""))

    def priority(self, node: str) -> int:
        """Return a node's failover priority (0: never promoted)."""
        tags = self.json(f"members/{node}").get("tags", {})
        return int(tags.get("failover_priority", 1))

    def takeover(self, node: str) -> dict[str, Any]:
        """Return the transaction by which a candidate takes the lock, unless the keys changed.

        It rewrites ``sync`` with the same value, so an old primary that is about to remove the
        candidate from it fails. The lock comes first: Patroni sees a transaction key by key, and
        must not learn the new revision while it still believes that it holds the lock.
        """
        lock = self.key("leader")
        sync = self.key("sync")
        lease = self.rows[f"members/{node}"]["lease"]
        return {
            "compare": self.unchanged("leader", "sync"),
            "success": [
                {"request_put": {"key": lock, "value": encoded(node), "lease": lease}},
                {"request_put": {"key": sync, "ignore_value": True}},
            ],
        }


def read(call: Callable[..., Any], prefix: str, *, linearizable: bool = False) -> Keys:
    """Read Patroni's keys, by default from one member's local view.

    A linearizable read waits for an etcd leader and retries every half second. A transaction does
    not: a member that has not yet noticed its leader's death forwards it there (etcd 3.5).
    """
    # etcd selects a prefix as the range that ends at the prefix with its last byte incremented.
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    body = {"key": encoded(prefix), "range_end": encoded(end), "serializable": not linearizable}
    return Keys(prefix, call("/kv/range", body).get("kvs", []))


class LeasedKey:
    """An etcd key that expires when this process stops renewing it."""

    def __init__(self, call: Callable[..., Any], key: str) -> None:
        self.call, self.key = call, encoded(key)
        self.lease, self.value, self.renew_at = "", "", 0.0

    def keep(self, value: str) -> None:
        """Write the key if it has changed or expired, and renew its lease when that is due."""
        if value == self.value and time.monotonic() < self.renew_at:
            return
        renewed = self._renew()
        if not renewed or value != self.value:
            lease = self.call("/lease/grant", {"TTL": LEASE_SECONDS})["ID"]
            self.call("/kv/put", {"key": self.key, "value": encoded(value), "lease": lease})
            self.lease = lease
        self.value = value
        self.renew_at = time.monotonic() + LEASE_SECONDS / 3

    def _renew(self) -> bool:
        """Renew the lease; return False if there is none yet, or if it has expired."""
        if not self.lease:
            return False
        answer = self.call("/lease/keepalive", {"ID": self.lease})
        return bool(answer["result"].get("TTL"))


def encoded(text: str) -> str:
    """Encode a text in base64 for etcd's JSON gateway."""
    return base64.b64encode(text.encode()).decode()


def decoded(text: str) -> str:
    """Decode a base64 value from etcd's JSON gateway."""
    return base64.b64decode(text).decode()
