"""Which machine is in maintenance: kept in etcd, for every workstation and while it is off."""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.clients import etcd
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# Outside Patroni's prefix: only root reads or writes it.
KEY = "/citadelle/maintenance"


@dataclass(frozen=True)
class Maintenance:
    """One machine's; `machines.reboot` adds its former boot ID, and the next machines."""

    machine: str
    who: str
    since: str
    # Its nodes may run: it is not drained yet, or no longer.
    resuming: bool = False
    boot: str = ""
    following: Sequence[str] = ()

    def nodes(self, topology: Topology) -> list[str]:
        """Return the nodes that must stay stopped."""
        return [] if self.resuming else nodes_of(topology, self.machine)

    def __str__(self) -> str:
        command = "machines.reboot" if self.boot else "machines.resume"
        return (
            f"{self.machine} est en maintenance ({self.who}, {self.since}) : « invoke {command} » "
            "la termine"
        )


def nodes_of(topology: Topology, machine: str) -> list[str]:
    """Return the nodes of a machine, by its name."""
    return [node for node in topology.nodes if topology.machine(node).name == machine]


def read(cluster: Cluster) -> Maintenance | None:
    """Return it, if there is one; CitadelleError when etcd does not answer."""
    if not cluster.topology.several:
        return None
    found = etcd.as_root(cluster).call("/kv/range", etcd.key_of(KEY)).get("kvs")
    try:
        return Maintenance(**json.loads(base64.b64decode(found[0]["value"]))) if found else None
    except (ValueError, KeyError, TypeError):
        raise CitadelleError(
            f"{KEY} illisible : supprimez cette clé (« invoke etcdctl »)."
        ) from None


def refuse(cluster: Cluster, node: str = "") -> None:
    """Raise CitadelleError when a command would start a drained node: this one, or any."""
    try:
        state = read(cluster)
    except CitadelleError:  # a repair may be what etcd needs
        return
    drained = [one for one in state.nodes(cluster.topology) if node in ("", one)] if state else []
    if drained and not containers.unreachable(cluster, drained):
        raise CitadelleError(f"{state}. Rien n'a été touché.")


def write(cluster: Cluster, state: Maintenance | None) -> None:
    """Record it, or that there is none."""
    client, key = etcd.as_root(cluster), etcd.key_of(KEY)
    if state is None:
        client.call("/kv/deleterange", key)
    else:
        value = base64.b64encode(json.dumps(vars(state)).encode()).decode()
        client.call("/kv/put", key | {"value": value})
