"""Compute each service's open-file limit, since Docker 29 gives a container 1,024 by default."""

from __future__ import annotations

from citadelle.model.settings import tuning
from citadelle.model.topology.layout import Topology

# A new limit recreates the container. With a floor this high, a reloadable setting
# (PGBOUNCER_MAX_CLIENTS) seldom changes it. Above, steps are small: an engine has its own ceiling.
LEAST, STEP = 16384, 1024
# This margin covers listeners, health checks, logs, certificates and pipes.
SPARE = 1024
# This is systemd's ceiling for a service (DefaultLimitNOFILE); PostgreSQL adapts to its limit.
MOST = 524288
# These are the settings that raise each limit, as a French message names them.
SETTINGS = {
    "pg": "max_files_per_process (PG_SETTINGS)",
    "gateway": "PG_MAX_CONNECTIONS",
    "haproxy": "PG_MAX_CONNECTIONS",
    "pgbouncer": "PGBOUNCER_MAX_CLIENTS ou PG_MAX_CONNECTIONS",
}


def limits(topology: Topology) -> dict[str, int]:
    """Return the limit of each kind of container, for each of its processes."""
    s = topology.settings
    needs = {
        # Its pod's packet filter admits only a few hundred connections (deploy/context.py).
        "etcd": 0,
        # With io_method = io_uring, each process also holds a ring of every other one.
        "pg": tuning.count(s, "max_files_per_process", 1000) + tuning.processes(s),
        # Two sockets for each connection of `maxconn`, in config/gateway and config/haproxy.
        "gateway": 2 * (200 + 2 * len(topology.haproxy) * s.tunnel_connections),
        "haproxy": 2 * (500 + 4 * s.pg_max_connections),
        # Pools come and go, so count its clients and every connection of the primary and a replica.
        "pgbouncer": s.pgbouncer_max_clients + 2 * s.pg_max_connections,
    }
    rounded = {kind: -(-(n + SPARE) // STEP) * STEP for kind, n in needs.items()}
    return {kind: max(LEAST, min(n, MOST)) for kind, n in rounded.items()}
