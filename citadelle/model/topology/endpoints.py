"""Where clients find the cluster: the services that machines publish, and their ports."""

from __future__ import annotations

from dataclasses import dataclass

from citadelle.model.settings import Settings
from citadelle.model.topology.inventory import Inventory

# By service: the variable of its ports, and the kind of node that offers it.
PUBLISHED = {
    "rw": ("haproxy_rw_published_ports", "haproxy"),
    "ro": ("haproxy_ro_published_ports", "haproxy"),
    "admin": ("haproxy_admin_published_ports", "haproxy"),
    "pooled": ("pgbouncer_published_ports", "pgbouncer"),
    "watch": ("watch_published_ports", "watch"),
}


def inner(service: str) -> str:
    """Return the variable of the port inside that a service's published ports lead to."""
    return PUBLISHED[service][0].replace("published_ports", "port").upper()


@dataclass(frozen=True)
class Endpoint:
    """Where a client on the host reaches a published service."""

    service: str
    node: str
    host: str
    port: int

    @property
    def page(self) -> str:
        """The address of the supervision's live page."""
        return f"https://{self.host}:{self.port}/user/"


def published_endpoints(settings: Settings, places: Inventory) -> tuple[Endpoint, ...]:
    """Return every published service: the k-th node of a kind on one machine has the k-th port.

    On several machines, the one node of a kind has its machine's address and the port inside: the
    poolers of other machines use it too.
    """
    if len(places.machines) > 1:
        return tuple(
            Endpoint(service, node.name, places.machine(node.name).address, port)
            for service, (_, kind) in PUBLISHED.items()
            for port in [getattr(settings, inner(service).lower())]
            for node in places.of(kind)
        )
    bind = settings.bind_address
    # Published everywhere: this machine's clients use loopback, which certificates carry.
    host = "127.0.0.1" if bind == "0.0.0.0" else bind  # noqa: S104
    found = []
    for service, (variable, kind) in PUBLISHED.items():
        free = {machine.name: iter(getattr(settings, variable)) for machine in places.machines}
        found += [
            Endpoint(service, node.name, host, next(free[node.machine])) for node in places.of(kind)
        ]
    return tuple(found)
