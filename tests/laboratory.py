"""The default laboratory's nodes, which pytest needs to collect tests before a cluster exists."""

from __future__ import annotations

from tests.unit import factory

LABORATORY = factory.topology()
ETCD, PG = LABORATORY.etcd, LABORATORY.pg
HAPROXY, PGBOUNCER, WATCH = LABORATORY.haproxy, LABORATORY.pgbouncer, LABORATORY.watch
NODES = LABORATORY.nodes
CONTAINERS, READERS = LABORATORY.containers, LABORATORY.consumers
NAMES = LABORATORY.container_names
GATEWAYS, HOLDERS = LABORATORY.gateways, LABORATORY.pause_containers
