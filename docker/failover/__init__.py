"""The succession of a silent primary, prepared beside Patroni in every PostgreSQL pod.

A synchronous standby has every acknowledged write. When the primary neither serves nor keeps its
lease, this program, in the standby's pod, takes the primary's lock for its node: Patroni does the
rest. docs/succession.md says why nothing is lost; tests/unit/failover/test_model.py looks for a
way to lose something.

It has its pod's own identity, Patroni's, and needs nobody else. Killed, frozen or without etcd, it
leaves the cluster to Patroni's lease, as if it were not there.
"""
