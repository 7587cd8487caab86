"""What watches a node's own PostgreSQL, beside Patroni and with its identity (docs/reparation.md).

It says in etcd when a primary no longer serves, ends the readers that would delay a promotion, and
repairs a replica. Killed or frozen, it causes no failover and deletes nothing.
"""
