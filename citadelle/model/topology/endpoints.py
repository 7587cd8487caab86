"""List the endpoints that a cluster publishes."""

from __future__ import annotations

from dataclasses import dataclass

from citadelle.model.settings import Settings
from citadelle.model.topology.inventory import Inventory

# Each service maps to the variable of its published ports and to the kind of node that offers it.
PUBLISHED = {
    "rw": ("haproxy_rw_published_ports", "haproxy"),
    "ro": ("haproxy_ro_published_ports", "haproxy"),
    "admin": ("haproxy_admin_published_ports", "haproxy"),
    "pooled": ("pgbouncer_published_ports", "pgbouncer"),
    "watch": ("watch_published_ports", "watch"),
}


def container_port_variable(service: str) -> str:
    """Return the variable of the container port behind a service's published ports."""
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
        """The URL of the live monitoring page."""
        return f"https://{self.host}:{self.port}/user/"


def published_endpoints(settings: Settings, inventory: Inventory) -> tuple[Endpoint, ...]:
    """Return every endpoint: on one machine, the k-th node of a kind has the k-th published port.

    On several machines, each has at most one node of a kind, which is published on the machine's
    address and on its container port; the poolers of other machines use it too.
    """
    if len(inventory.machines) > 1:
        return tuple(
            Endpoint(service, node.name, inventory.machine(node.name).address, port)
            for service, (_, kind) in PUBLISHED.items()
            for port in [getattr(settings, container_port_variable(service).lower())]
            for node in inventory.of(kind)
        )
    bind = settings.bind_address
    # When all addresses are bound, local clients use loopback, which the certificates include.
    host = "127.0.0.1" if bind == "0.0.0.0" else bind  # noqa: S104
    found = []
    for service, (variable, kind) in PUBLISHED.items():
        free = {machine.name: iter(getattr(settings, variable)) for machine in inventory.machines}
        found += [
            Endpoint(service, node.name, host, next(free[node.machine]))
            for node in inventory.of(kind)
        ]
    return tuple(found)
