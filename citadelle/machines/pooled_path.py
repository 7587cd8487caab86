"""Check the firewalls before the load balancers stop using the tunnel for pooled connections.

Health checks take another port, so HAProxy would send the poolers to a node that it cannot reach.
"""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.machines import fitness
from citadelle.model.network.firewall import open_ports
from citadelle.model.topology import Topology

VARIABLE = "POOLED_PATH_BETWEEN_MACHINES"


def require_open(topology: Topology) -> None:
    """Raise CitadelleError if a machine does not reach PostgreSQL's port on another one."""
    s = topology.settings
    if not topology.several or s.pooled_path_between_machines != "direct":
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
