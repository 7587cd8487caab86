"""What Patroni, the watchers and the monitors keep in etcd, read at once."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients.etcd import Etcd, as_root, key_of, prefix, range_of
from citadelle.model.cluster import Cluster
from citadelle.model.topology.credentials import PATRONI_USER

# Followed by a node's name: its Patroni then refuses to run (docker/overrides/etcd3.py).
QUARANTINE = "quarantine/"


@dataclass(frozen=True)
class Keys:
    """Values and revisions, by their names below the cluster's prefix."""

    texts: Mapping[str, str] = field(default_factory=dict)
    revisions: Mapping[str, str] = field(default_factory=dict)

    def below(self, folder: str) -> dict[str, str]:
        """Return the keys that begin so, by the rest of their names."""
        return {k.removeprefix(folder): v for k, v in self.texts.items() if k.startswith(folder)}

    def json(self, name: str) -> dict[str, Any]:
        """Return a key's object; empty when it is absent, or something else."""
        try:
            found = json.loads(self.texts.get(name, "{}"))
        except ValueError:
            return {}
        return found if isinstance(found, dict) else {}

    @property
    def complete(self) -> list[str]:
        """The last primary and its synchronous standbys: they have every acknowledged write."""
        sync = self.json("sync")
        names = f"{sync.get('leader') or ''},{sync.get('sync_standby') or ''}"
        return [name for name in names.split(",") if name]

    def damaged(self, node: str) -> bool:
        """Tell whether a node has read a page whose checksum is wrong."""
        return bool(self.json(f"health/{node}").get("checksum_failures"))


def read(cluster: Cluster) -> Keys:
    """Return them; CitadelleError when etcd does not answer."""
    client, start = Etcd(cluster), prefix(cluster.topology)
    client.login(PATRONI_USER, cluster.settings.etcd_patroni_password.reveal())
    found = client.call("/kv/range", range_of(start)).get("kvs", [])
    rows = {decoded(row["key"]).removeprefix(start): row for row in found}
    return Keys(
        {name: decoded(row.get("value", "")) for name, row in rows.items()},
        {name: row["mod_revision"] for name, row in rows.items()},
    )


def write(client: Etcd, seen: Keys, values: Mapping[str, str]) -> None:
    """Write all at once; CitadelleError, and nothing, if the roles have changed since ``seen``."""
    start = prefix(client.topology)
    same = [
        key_of(start + name) | {"target": "MOD", "mod_revision": seen.revisions.get(name, "0")}
        for name in ("leader", "sync")
    ]
    puts = [
        {"request_put": key_of(start + name) | {"value": base64.b64encode(text.encode()).decode()}}
        for name, text in values.items()
    ]
    if not client.call("/kv/txn", {"compare": same, "success": puts}).get("succeeded"):
        raise CitadelleError("Un nœud vient de prendre le verrou : voir « invoke status ».")


def put(cluster: Cluster, name: str, text: str) -> None:
    """Write one key, whoever leads."""
    value = {"value": base64.b64encode(text.encode()).decode()}
    as_root(cluster).call("/kv/put", key_of(prefix(cluster.topology) + name) | value)


def delete(cluster: Cluster, *names: str) -> None:
    """Delete these keys, if they are there."""
    client = as_root(cluster)
    for name in names:
        client.call("/kv/deleterange", key_of(prefix(cluster.topology) + name))


def decoded(text: str) -> str:
    """Return a key or a value as text, whatever bytes it has."""
    return base64.b64decode(text).decode(errors="replace")
