"""Compute each service's open-file limit, since Docker 29 gives a container 1,024 by default."""

from __future__ import annotations

from citadelle.model.settings import tuning
from citadelle.model.topology import Topology

# A new limit recreates the container. With steps this large, a reloadable setting
# (PGBOUNCER_MAX_CLIENTS) seldom changes the limit.
STEP = 16384
# This margin covers listeners, health checks, logs, certificates and pipes.
SPARE = 1024
# This is systemd's ceiling for a service (DefaultLimitNOFILE); PostgreSQL adapts to its limit.
MOST = 524288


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
    return {kind: min(-(-(n + SPARE) // STEP) * STEP, MOST) for kind, n in needs.items()}
