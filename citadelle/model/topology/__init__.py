"""Derive a cluster's containers, networks, addresses and endpoints from its configuration."""

from citadelle.model.topology.endpoints import (
    PUBLISHED,
    Endpoint,
    container_port_variable,
    published_endpoints,
)
from citadelle.model.topology.layout import (
    ATTACHED,
    FIRST_HOST,
    LOAD_BALANCERS,
    NETWORKS,
    PG_RESERVED,
    Absence,
    Topology,
    address_share,
    split_subnet,
)

__all__ = [
    "ATTACHED",
    "FIRST_HOST",
    "LOAD_BALANCERS",
    "NETWORKS",
    "PG_RESERVED",
    "PUBLISHED",
    "Absence",
    "Endpoint",
    "Topology",
    "address_share",
    "container_port_variable",
    "published_endpoints",
    "split_subnet",
]
