"""Make the running gateways admit a new load balancer, and the load balancers a new pooler.

HAProxy reads these lists when it starts, and is replaced only while the cluster is healthy. The
new node must therefore be admitted first, through HAProxy's runtime API (management guide, 9.3).
The delivered configuration already names it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, haproxy
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import possible_names


def admit_balancers(topology: Topology, nodes: Iterable[str]) -> None:
    """Add every load balancer's name to the gateways of these PostgreSQL nodes."""
    for gateway in (f"{node}-gw" for node in nodes):
        for number, listed in _lists(topology, gateway, "ssl_c_s_dn"):
            if not listed.isdisjoint(possible_names("haproxy")):
                _add(topology, gateway, number, set(topology.haproxy) - listed)


def admit_poolers(topology: Topology, balancers: Iterable[str]) -> None:
    """Add every pooler's address to the poolers' frontends of these load balancers."""
    addresses = {str(topology.address(pooler, "pool")) for pooler in topology.pgbouncer}
    for balancer in balancers:
        for number, listed in _lists(topology, balancer, "src"):
            if not listed.isdisjoint(addresses):
                _add(topology, balancer, number, addresses - listed)


def _lists(topology: Topology, proxy: str, criterion: str) -> Iterator[tuple[str, set[str]]]:
    """Yield the number and the entries of each ACL that tests this criterion."""
    listing = _ask(topology, proxy, "show acl")
    for number in re.findall(rf"(?m)^(\d+) .* acl '{criterion}' ", listing):
        yield number, _entries(topology, proxy, number)


def _add(topology: Topology, proxy: str, number: str, entries: Iterable[str]) -> None:
    for entry in sorted(entries):
        answer = _ask(topology, proxy, f"add acl #{number} {entry}").strip()
        if entry not in _entries(topology, proxy, number):
            raise CitadelleError(
                f"{proxy} n'admet pas {entry} ({answer}). Voyez « invoke logs --node "
                f"{proxy} », puis relancez « invoke up »."
            )


def _entries(topology: Topology, proxy: str, number: str) -> set[str]:
    """Return the entries of one ACL; each line has an address in memory, then the entry."""
    return set(_ask(topology, proxy, f"show acl #{number}").split()[1::2])


def _ask(topology: Topology, proxy: str, command: str) -> str:
    argv = ("socat", "-", haproxy.ADMIN_SOCKET)
    return engine.execute(topology.container(proxy), *argv, stdin=f"{command}\n".encode())
