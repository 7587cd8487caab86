"""The nodes of the default laboratory: pytest lists tests before there is any cluster to ask."""

from __future__ import annotations

from tests.unit import factory

LABORATORY = factory.topology()
ETCD, PG = LABORATORY.etcd, LABORATORY.pg
HAPROXY, PGBOUNCER, WATCH = LABORATORY.haproxy, LABORATORY.pgbouncer, LABORATORY.watch
NODES = LABORATORY.nodes
CONTAINERS, READERS = LABORATORY.containers, LABORATORY.consumers
NAMES = LABORATORY.container_names
GATEWAYS, HOLDERS = LABORATORY.gateways, LABORATORY.pause_containers
