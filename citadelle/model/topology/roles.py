"""What runs: the role of each container, its account, who reads its files."""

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
    # Of the backups: who lets a pod's data be read, who receives, who saves and forgets on time,
    # who carries them to a second repository.
    AGENT = "agent"
    BACKUP = "backup"
    JOBS = "jobs"
    MIRROR = "mirror"
    S3 = "s3"
    COPY = "copy"
    # The way to the PostgreSQL from which databases come.
    IMPORT = "import"
    # keepalived, in the network of a machine that may hold the virtual address.
    VIP = "vip"
    # Who measures a pod for Prometheus (of the repository, its disk alone); Prometheus with its
    # page; who sends its alerts (Alertmanager).
    METRICS = "metrics"
    DISK = "disk"
    WATCH = "watch"
    ALERTS = "alerts"
    TOOLS = "tools"


# The account that each role runs as: in Debian's range of system accounts (policy, 9.2.2), as the
# packages' own scripts demand of an account that exists before them.
UID = {
    Role.ETCD: 901,
    Role.PG: 902,
    Role.GATEWAY: 903,
    Role.HAPROXY: 903,
    Role.PGBOUNCER: 904,
    Role.TOOLS: 905,
    Role.VIP: 908,
    # The files are PostgreSQL's.
    **dict.fromkeys((Role.LOG, Role.COPY), 902),
    # In PostgreSQL's group, which reads its data.
    **dict.fromkeys((Role.AGENT, Role.BACKUP, Role.JOBS, Role.MIRROR, Role.S3), 906),
    **dict.fromkeys((Role.METRICS, Role.DISK, Role.WATCH, Role.ALERTS), 907),
}
# These start as root, read their files, then give up what they can (docker/pod, HAProxy's `user`):
# a capability to read another account's files is not among those they have.
READ_AS_ROOT = (Role.GATEWAY, Role.HOLDER, Role.GUARD, Role.IMPORT)


def reader(role: Role) -> int:
    """Return the uid that owns, and alone reads, the delivered files of a role."""
    return 0 if role in READ_AS_ROOT else UID[role]


@dataclass(frozen=True)
class Container:
    """A long-lived container that reads delivered files; in a pod, several share one node."""

    name: str
    role: Role
    node: str


# In a network of their own beside the pod, which leads to one server of the house.
OUTWARD = (Role.LOG, Role.MIRROR, Role.S3, Role.IMPORT)
# Runs only while an operator's command does (`invoke etcdctl`, `patronictl`, `bench`).
OPERATOR = Container(TOOLS, Role.TOOLS, TOOLS)
# What `invoke restore` brings up beside the cluster, where the repository is.
COPY = "copy"
