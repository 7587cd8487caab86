"""Define the engine's networks, the kinds of nodes on each, and their address ranges."""

from __future__ import annotations

from ipaddress import IPv4Network

NETWORKS = ("dcs", "pg", "pool", "front", "out")
# By design, PgBouncer cannot reach etcd or a PostgreSQL pod, and etcd cannot reach PostgreSQL.
ATTACHED = {
    "etcd": ("dcs",),
    "pg": ("dcs", "pg"),
    "haproxy": ("pg", "pool", "front"),
    "pgbouncer": ("pool", "front"),
    "backup": ("pg",),
    # It scrapes each kind on that kind's network, serves only its page, and sends alerts by `out`.
    "watch": ("dcs", "pg", "front", "out"),
    "tools": ("dcs", "pg", "front"),
    # This is the relay to external servers, such as the source of an import.
    "import": ("pg",),
}
# Last byte of the first node of each kind; .1 is the bridge's own address.
FIRST_HOST = {"etcd": 11, "pg": 21, "haproxy": 31, "pgbouncer": 41, "tools": 51, "backup": 61}
FIRST_HOST |= {"watch": 71, "import": 81}


def split_subnet(subnet: IPv4Network) -> dict[str, IPv4Network]:
    """Split SUBNET into one /24 per network; `pool` and the small `out` share one."""
    dcs, pg, shared, front = subnet.subnets(new_prefix=24)
    pool, out = shared.subnets()
    return {"dcs": dcs, "pg": pg, "pool": pool, "front": front, "out": out}
