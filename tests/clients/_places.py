"""Point the product's connection strings at a test's servers."""

from __future__ import annotations

from dataclasses import dataclass

from citadelle.model.cluster import Cluster
from citadelle.model.network import timeouts
from citadelle.model.network.connection_strings import Target
from citadelle.model.topology import Topology
from tests.clients import _plain


@dataclass(frozen=True)
class Place:
    """A host, the two ports of a service, and the suffix of the database name."""

    host: str
    ports: tuple[int, int]
    suffix: str = ""

    def target(self, cluster: Cluster, authority: str) -> Target:
        """Return the application's database at this place."""
        s, hosts = cluster.settings, tuple((self.host, port) for port in self.ports)
        database = s.app_database + self.suffix
        return Target(hosts, database, s.app_user, authority, timeouts.of_clients(s))


def entrance(topology: Topology, service: str) -> Place:
    """Return the published ports of a service."""
    service, mark, entry = service.partition("_")
    first, second = topology.client_endpoints(service)
    return Place(first.host, (first.port, second.port), mark + entry)


def plain(server: _plain.Plain) -> Place:
    """Return the stock server's address, with its port given twice."""
    return Place(server.address, (_plain.PORT, _plain.PORT))
