"""Read the access rules that the nodes have now, and those that they should have."""

from __future__ import annotations

from citadelle.apply.state import hba_rules
from citadelle.apply.state.hba_rules import Rule
from citadelle.clients.oneoff import prune_guard, volume_files
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import delivery
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import kind_of

FILES = {"pg": "pg_hba.conf", "pgbouncer": "pgbouncer_hba.conf"}
# These rules stand for a file whose former content is unknown.
OPEN = "hostssl all all all scram-sha-256"


def delivered(cluster: Cluster, kind: str) -> str:
    """Return the access rules that the present nodes of a kind have now."""
    topology, script = cluster.topology, '[ ! -e "/volume/$1" ] || cat "/volume/$1"'
    for node in topology.present(topology.of(kind)):
        volume = delivery.volume(topology, f"conf-{node}")
        image = prune_guard.pod_image(cluster.name, volume.machine)
        if image and volume in owned(cluster, "volume", [volume.machine]):
            text = volume_files.run(
                cluster,
                f"conf-{node}",
                script,
                FILES[kind],
                user=0,
                rights=["DAC_OVERRIDE"],
                image=image,
            )
            if text:
                return text
    return OPEN


def wanted(cluster: Cluster, node: str) -> str:
    """Return the access rules that a node should have."""
    container = next(one for one in cluster.topology.containers if one.name == node)
    return delivery.files(cluster, container)[FILES[kind_of(node)]].decode()


def for_clients(topology: Topology, text: str) -> list[Rule]:
    """Parse rules without those for the cluster's own nodes, which change when one joins."""
    internal = (topology.subnets["pg"], topology.subnets["pool"])
    rules = hba_rules.parse(text)
    return [one for one in rules if not any(one.network.subnet_of(net) for net in internal)]
