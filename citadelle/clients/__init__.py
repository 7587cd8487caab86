"""Clients of the container engines, SSH, etcd, Patroni, PostgreSQL and the other components."""
