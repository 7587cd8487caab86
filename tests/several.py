"""A ``machines.yml`` of three servers in two datacentres: the smallest that is safe."""

from __future__ import annotations

SEVERAL = """\
datacenters: [dc1, remote]
machines:
  srv1:
    {ssh: srv1, address: 198.18.0.11, datacenter: dc1, nodes: {
      etcd1: {}, pg1: {priority: 100}, haproxy1: {}, pgbouncer1: {}}}
  srv2:
    {ssh: srv2, address: 198.18.0.12, datacenter: dc1, nodes: {
      etcd2: {}, pg2: {priority: 90}}}
  srv3:
    {ssh: srv3, address: 198.18.0.13, datacenter: remote, nodes: {
      etcd3: {}, pg3: {priority: 10}, haproxy2: {}, pgbouncer2: {}, backup1: {},
      watch1: {}}}
"""
# A fourth machine, without PostgreSQL.
ENTRIES = """\
  srv4: {ssh: srv4, address: 198.18.0.14, datacenter: dc1, nodes: {haproxy3: {}, pgbouncer3: {}}}
"""
