"""Read and write the keys that Patroni, the failover agents and the monitors keep in etcd."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients import etcd
from citadelle.model.cluster import Cluster
from citadelle.model.topology.credentials import PATRONI_USER

# With a node's name appended, this key keeps its Patroni from running (docker/overrides/etcd3.py).
QUARANTINE = "quarantine/"


@dataclass(frozen=True)
class Keys:
    """A snapshot of the values and revisions of the keys, by name under the cluster's prefix."""

    texts: Mapping[str, str] = field(default_factory=dict)
    revisions: Mapping[str, str] = field(default_factory=dict)

    def below(self, folder: str) -> dict[str, str]:
        """Return the values of the keys that start with ``folder``, by the rest of the name."""
        return {k.removeprefix(folder): v for k, v in self.texts.items() if k.startswith(folder)}

    def json(self, name: str) -> dict[str, Any]:
        """Return a key's JSON object, or an empty one if it is absent or not an object."""
        try:
            found = json.loads(self.texts.get(name, "{}"))
        except ValueError:
            return {}
        return found if isinstance(found, dict) else {}

    @property
    def complete(self) -> list[str]:
        """The last primary and its synchronous standbys, which have every acknowledged write."""
        sync = self.json("sync")
        names = f"{sync.get('leader') or ''},{sync.get('sync_standby') or ''}"
        return [name for name in names.split(",") if name]

    def damaged(self, node: str) -> bool:
        """Tell whether a node has reported a page checksum failure."""
        return bool(self.json(f"health/{node}").get("checksum_failures"))


def read_keys(cluster: Cluster) -> Keys:
    """Read all the cluster's keys in one request. Raise CitadelleError if etcd does not answer."""
    client, start = etcd.Etcd(cluster), etcd.prefix(cluster.topology)
    client.login(PATRONI_USER, cluster.settings.etcd_patroni_password.reveal())
    found = client.call("/kv/range", etcd.range_of(start)).get("kvs", [])
    rows = {decoded(row["key"]).removeprefix(start): row for row in found}
    return Keys(
        {name: decoded(row.get("value", "")) for name, row in rows.items()},
        {name: row["mod_revision"] for name, row in rows.items()},
    )


def write_keys(client: etcd.Etcd, seen: Keys, values: Mapping[str, str]) -> None:
    """Write keys atomically. Raise CitadelleError if `leader` or `sync` changed since ``seen``."""
    start = etcd.prefix(client.topology)
    same = [
        etcd.key_of(start + name) | {"target": "MOD", "mod_revision": seen.revisions.get(name, "0")}
        for name in ("leader", "sync")
    ]
    puts = [
        {
            "request_put": etcd.key_of(start + name)
            | {"value": base64.b64encode(text.encode()).decode()}
        }
        for name, text in values.items()
    ]
    if not client.call("/kv/txn", {"compare": same, "success": puts}).get("succeeded"):
        raise CitadelleError("Un nœud vient de prendre le verrou : voir « invoke status ».")


def put_key(cluster: Cluster, name: str, text: str) -> None:
    """Write one key, regardless of which node is the leader."""
    value = {"value": base64.b64encode(text.encode()).decode()}
    etcd.as_root(cluster).call("/kv/put", etcd.key_of(etcd.prefix(cluster.topology) + name) | value)


def delete_keys(cluster: Cluster, *names: str) -> None:
    """Delete these keys if they exist."""
    client = etcd.as_root(cluster)
    for name in names:
        client.call("/kv/deleterange", etcd.key_of(etcd.prefix(cluster.topology) + name))


def decoded(text: str) -> str:
    """Decode a base64 key or value, replacing bytes that are not valid UTF-8."""
    return base64.b64decode(text).decode(errors="replace")
