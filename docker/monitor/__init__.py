"""The monitor of the local PostgreSQL, which runs with Patroni's identity (docs/failover.md).

It reports a stalled primary in etcd, terminates queries that would delay a promotion, and repairs a
replica. If it is killed or frozen, it causes no failover and deletes nothing.
"""
