"""The engine's networks: who is on each, and where the addresses of each kind of node begin."""

from __future__ import annotations

from ipaddress import IPv4Network

NETWORKS = ("dcs", "pg", "pool", "front", "out")
# design: PgBouncer cannot reach etcd or a pod, etcd cannot reach PostgreSQL.
ATTACHED = {
    "etcd": ("dcs",),
    "pg": ("dcs", "pg"),
    "haproxy": ("pg", "pool", "front"),
    "pgbouncer": ("pool", "front"),
    "backup": ("pg",),
    # Asks each kind where it is; nobody asks it anything but its page. Alerts leave by `out`.
    "watch": ("dcs", "pg", "front", "out"),
    "tools": ("dcs", "pg", "front"),
    # The way to another PostgreSQL, while databases come from there.
    "import": ("pg",),
}
# Last byte of the first node of each kind; .1 is the bridge's own address.
FIRST_HOST = {"etcd": 11, "pg": 21, "haproxy": 31, "pgbouncer": 41, "tools": 51, "backup": 61}
FIRST_HOST |= {"watch": 71, "import": 81}


def subnets(subnet: IPv4Network) -> dict[str, IPv4Network]:
    """Cut SUBNET into one /24 per network; `out`, with few addresses, has half of `pool`'s."""
    dcs, pg, shared, front = subnet.subnets(new_prefix=24)
    pool, out = shared.subnets()
    return {"dcs": dcs, "pg": pg, "pool": pool, "front": front, "out": out}
