"""Record in etcd which machine is in maintenance, so that every workstation knows it."""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.clients import etcd
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# Outside Patroni's prefix: only root reads or writes it.
KEY = "/citadelle/maintenance"


@dataclass(frozen=True)
class Maintenance:
    """A machine's maintenance; `machines.reboot` adds its former boot ID and the next machines."""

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

    @property
    def command(self) -> str:
        """The command that ends the maintenance."""
        return "invoke machines.reboot" if self.boot else "invoke machines.resume"

    def __str__(self) -> str:
        return (
            f"{self.machine} est en maintenance ({self.who}, {self.since}) : « {self.command} » "
            "la termine"
        )


def nodes_of(topology: Topology, machine: str) -> list[str]:
    """Return the nodes of a machine, by its name."""
    return [node for node in topology.nodes if topology.machine(node).name == machine]


def read(cluster: Cluster) -> Maintenance | None:
    """Return the maintenance in progress, if any; CitadelleError when etcd does not answer."""
    if not cluster.topology.several:
        return None
    found = etcd.as_root(cluster).call("/kv/range", etcd.key_of(KEY)).get("kvs")
    try:
        return Maintenance(**json.loads(base64.b64decode(found[0]["value"]))) if found else None
    except (ValueError, KeyError, TypeError):
        raise CitadelleError(
            f"{KEY} illisible : supprimez cette clé (« invoke etcdctl »)."
        ) from None


def write(cluster: Cluster, state: Maintenance | None) -> None:
    """Record a maintenance, or remove the record when ``state`` is None."""
    client = etcd.as_root(cluster)
    key = etcd.key_of(KEY)
    if state is None:
        client.call("/kv/deleterange", key)
    else:
        value = base64.b64encode(json.dumps(vars(state)).encode()).decode()
        client.call("/kv/put", key | {"value": value})
