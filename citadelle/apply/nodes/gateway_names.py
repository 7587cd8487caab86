"""Make the running gateways admit a new load balancer.

A gateway reads the load balancers' names when it starts, and is replaced only once every load
balancer can do without its node. The new one must therefore be admitted first, through HAProxy's
runtime API (management guide, 9.3). The delivered configuration already names it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, haproxy
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import possible_names

# In `show acl`, the number of each list of certificate names.
NAME_LIST = re.compile(r"(?m)^(\d+) .* acl 'ssl_c_s_dn' ")


def admit(topology: Topology, nodes: Iterable[str]) -> None:
    """Add every load balancer's name to the gateways of these PostgreSQL nodes."""
    for gateway in (f"{node}-gw" for node in nodes):
        for number in NAME_LIST.findall(_ask(topology, gateway, "show acl")):
            listed = _names(topology, gateway, number)
            if not listed & {*possible_names("haproxy")}:
                continue
            for name in sorted({*topology.haproxy} - listed):
                answer = _ask(topology, gateway, f"add acl #{number} {name}").strip()
                if name not in _names(topology, gateway, number):
                    raise CitadelleError(
                        f"{gateway} n'admet pas {name} ({answer}). Voyez « invoke logs --node "
                        f"{gateway} », puis relancez « invoke up »."
                    )


def _names(topology: Topology, gateway: str, number: str) -> set[str]:
    """Return the names in one list; each line has an address in memory, then the name."""
    return {*_ask(topology, gateway, f"show acl #{number}").split()[1::2]}


def _ask(topology: Topology, gateway: str, command: str) -> str:
    argv = ("socat", "-", haproxy.ADMIN_SOCKET)
    return engine.execute(topology.container(gateway), *argv, stdin=f"{command}\n".encode())
