"""Fake etcd's keys and the answers of pods, for the tests of docker/failover."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from failover.keys import decoded, encoded

PREFIX = "/service/citadelle/"
CONFIG = {"succession_seconds": 2, "loop_wait": 2, "ttl": 20}
SYNC = {"leader": "pg1", "sync_standby": "pg2", "quorum": 0}


class Etcd:
    """A fake etcd that holds Patroni's keys and their revisions."""

    def __init__(self, **changes: object) -> None:
        members = {f"members/pg{n}": {"tags": {"failover_priority": 100}} for n in (1, 2, 3)}
        self.revision = 0
        self.rows: dict[str, dict[str, Any]] = {}
        usual = {"leader": "pg1", "sync": SYNC, "config": CONFIG, **members}
        given = {name.replace("_", "/"): value for name, value in changes.items()}
        for name, value in (usual | given).items():
            self.put(name, value)
        self.left = 15  # seconds left on the primary's lease
        self.paths: list[str] = []

    def put(self, name: str, value: object) -> None:
        """Write a key as Patroni does: JSON, or a node's name."""
        text = value if isinstance(value, str) else json.dumps(value)
        self.write({"key": encoded(PREFIX + name), "value": encoded(text), "lease": "7"})

    def write(self, request: Mapping[str, Any]) -> None:
        """Apply one put."""
        name = decoded(request["key"]).removeprefix(PREFIX)
        self.revision += 1
        old = self.rows.get(name, {}) if request.get("ignore_value") else {}
        self.rows[name] = {**request, **old, "mod_revision": str(self.revision)}

    def value(self, name: str) -> str:
        """Return a key's value."""
        return decoded(self.rows[name]["value"])

    def call(self, path: str, body: Mapping[str, Any]) -> dict[str, Any]:
        """Answer as etcd's JSON gateway does."""
        self.paths.append(path)
        if path == "/kv/range":
            return {"kvs": list(self.rows.values())}
        if path == "/kv/put":
            self.write(body)
        if path == "/kv/txn":
            return self._transaction(body)
        lease = {"ID": "9", "TTL": str(self.left), "grantedTTL": "20"}
        return {"result": lease} if path == "/lease/keepalive" else lease

    def _transaction(self, body: Mapping[str, Any]) -> dict[str, Any]:
        for wanted in body["compare"]:
            name = decoded(wanted["key"]).removeprefix(PREFIX)
            if self.rows.get(name, {}).get("mod_revision", "0") != wanted["mod_revision"]:
                return {}
        for operation in body["success"]:
            self.write(operation["request_put"])
        return {"succeeded": True}
