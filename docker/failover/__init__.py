"""The failover agent, which runs beside Patroni in every PostgreSQL pod for fast failover.

A synchronous standby has every acknowledged write. When the primary neither serves nor renews its
lease, the standby's agent takes the leader lock for its node, and Patroni does the rest.
docs/contributing/failover.md explains why no write is lost;
tests/unit/docker/failover/test_model.py searches for a counterexample.

The agent uses Patroni's credentials and needs no other service. If it is killed, frozen or cut off
from etcd, failover falls back to the expiry of Patroni's lease.
"""
