"""Define the role of each container, its uid, and the owner of its delivered files."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

TOOLS = "tools"


class Role(StrEnum):
    """What a container runs; the image and the delivered files follow from it."""

    ETCD = "etcd"
    PG = "pg"
    GATEWAY = "gateway"
    HAPROXY = "haproxy"
    PGBOUNCER = "pgbouncer"
    HOLDER = "holder"
    GUARD = "guard"
    LOG = "log"
    # For backups, in order: serves a pod's data, hosts the repository, runs backups and expiry,
    # copies to SFTP, copies to S3, runs a restored copy.
    AGENT = "agent"
    BACKUP = "backup"
    JOBS = "jobs"
    MIRROR = "mirror"
    S3 = "s3"
    COPY = "copy"
    # This relays PostgreSQL's connections to external servers (import source, postgres_fdw, LDAP).
    IMPORT = "import"
    # keepalived, in the network of a machine that may hold the virtual address.
    VIP = "vip"
    # For monitoring, in order: a pod's exporter, the repository's disk exporter, Prometheus with
    # its page, and Alertmanager.
    METRICS = "metrics"
    DISK = "disk"
    WATCH = "watch"
    ALERTS = "alerts"
    TOOLS = "tools"


# Each role runs under a uid in Debian's system range (policy, 9.2.2), as the packages' scripts
# require of an account that already exists.
UID = {
    Role.ETCD: 901,
    Role.PG: 902,
    Role.GATEWAY: 903,
    Role.HAPROXY: 903,
    Role.PGBOUNCER: 904,
    Role.TOOLS: 905,
    Role.VIP: 908,
    # These use PostgreSQL's uid, because they work on its files.
    **dict.fromkeys((Role.LOG, Role.COPY), 902),
    # This account is in PostgreSQL's group, which may read its data.
    **dict.fromkeys((Role.AGENT, Role.BACKUP, Role.JOBS, Role.MIRROR, Role.S3), 906),
    **dict.fromkeys((Role.METRICS, Role.DISK, Role.WATCH, Role.ALERTS), 907),
}
# These start as root, read their files, then drop privileges (docker/pod, HAProxy's `user`). They
# lack the capability to read another account's files, so root must own theirs.
READ_AS_ROOT = (Role.GATEWAY, Role.HOLDER, Role.GUARD, Role.IMPORT)


def files_uid(role: Role) -> int:
    """Return the uid that owns, and alone reads, the delivered files of a role."""
    return 0 if role in READ_AS_ROOT else UID[role]


@dataclass(frozen=True)
class Container:
    """A long-lived container that reads delivered files; in a pod, several share one node."""

    name: str
    role: Role
    node: str


# These have their own network namespace beside the pod, which leads only to the site's servers.
EGRESS_ROLES = (Role.LOG, Role.MIRROR, Role.S3, Role.IMPORT)
# A log keeper keeps the logs of these roles, which the named program writes (docker/log).
LOGGED = {
    Role.ETCD: "etcd",
    Role.PG: "patroni",
    Role.GATEWAY: "haproxy",
    Role.HAPROXY: "haproxy",
    Role.PGBOUNCER: "pgbouncer",
}
# This container only runs during an operator's command (`invoke etcdctl`, `patronictl`, `bench`).
OPERATOR = Container(TOOLS, Role.TOOLS, TOOLS)
# `invoke restore` starts this restored copy beside the cluster, on the repository's machine.
COPY = "copy"
