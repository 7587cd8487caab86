"""The nodes of the cluster under test, which pytest needs to collect the tests of its layers."""

from __future__ import annotations

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import home
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.laboratory import LABORATORY


def _topology() -> Topology:
    try:
        return Cluster.load(home()).topology
    except CitadelleError:  # the `cluster` fixture stops the session with this error
        return LABORATORY


TOPOLOGY = _topology()
ETCD, PG = TOPOLOGY.etcd, TOPOLOGY.pg
HAPROXY, PGBOUNCER, WATCH = TOPOLOGY.haproxy, TOPOLOGY.pgbouncer, TOPOLOGY.watch
NODES = TOPOLOGY.nodes
CONTAINERS, READERS = TOPOLOGY.containers, TOPOLOGY.consumers
NAMES = TOPOLOGY.container_names
GATEWAYS, HOLDERS = TOPOLOGY.gateways, TOPOLOGY.pause_containers

needs_watch = pytest.mark.skipif(not WATCH, reason="machines.yml n'a pas de nœud de supervision")
needs_etcd_peer = pytest.mark.skipif(len(ETCD) == 1, reason="etcd n'a qu'un membre")
