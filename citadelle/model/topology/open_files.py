"""How many files each server may have open: Docker 29 gives a container 1,024 unless told."""

from __future__ import annotations

from citadelle.model.settings import tuning
from citadelle.model.topology import Topology

# A container is replaced for another limit: by steps this large, a setting that is reloaded
# (PGBOUNCER_MAX_CLIENTS) seldom changes it.
STEP = 16384
# Listeners, health checks, logs, certificates, pipes.
SPARE = 1024
# What systemd gives a service at most (DefaultLimitNOFILE); PostgreSQL makes do with what it gets.
MOST = 524288


def limits(topology: Topology) -> dict[str, int]:
    """Return the limit of each kind of container, for each of its processes."""
    s = topology.settings
    needs = {
        # The packet filter of its pod lets in some hundred connections (deploy/context.py).
        "etcd": 0,
        # With io_method = io_uring, each process also holds a ring of every other one.
        "pg": tuning.count(s, "max_files_per_process", 1000) + tuning.processes(s),
        # Two sockets for each connection of `maxconn`, in config/gateway and config/haproxy.
        "gateway": 2 * (200 + 2 * len(topology.haproxy) * s.tunnel_connections),
        "haproxy": 2 * (500 + 4 * s.pg_max_connections),
        # Its clients, and at most all that the primary and a replica take: pools come and go.
        "pgbouncer": s.pgbouncer_max_clients + 2 * s.pg_max_connections,
    }
    return {kind: min(-(-(n + SPARE) // STEP) * STEP, MOST) for kind, n in needs.items()}
