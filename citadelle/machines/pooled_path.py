"""Check the firewalls before the load balancers stop using the tunnel for pooled connections.

Health checks take another port, so HAProxy would send the poolers to a node that it cannot reach.
"""

from __future__ import annotations

from collections.abc import Mapping

from citadelle.base.errors import CitadelleError
from citadelle.machines import fitness
from citadelle.model.network.firewall import open_ports
from citadelle.model.topology import Topology

VARIABLE = "POOLED_PATH_BETWEEN_MACHINES"


def check(topology: Topology, applied: Mapping[str, str]) -> None:
    """Raise CitadelleError if the direct path is newly chosen, and a firewall blocks it.

    ``applied`` holds the variables that a running cluster was last given.
    """
    s = topology.settings
    chosen = topology.several and s.pooled_path_between_machines == "direct"
    if not chosen or applied.get(VARIABLE) == "direct":
        return
    ports = [p for p in open_ports(topology) if p.target in topology.pg and p.port == s.pg_port]
    blocked = [
        f"{source.name} n'atteint pas le port {port.port} de {port.machine.name}"
        for source, port in fitness.blocked_flows(ports, {})
    ]
    if blocked:
        raise CitadelleError(
            f"{VARIABLE}=direct : {' ; '.join(blocked)}. Rien n'a été changé. Ouvrez ce flux "
            f"(« invoke flows »), ou remettez {VARIABLE}=tunnel, puis relancez."
        )
