"""Compute PgBouncer's database entries, three for each database, and their pool sizes."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from citadelle.model.catalog import LISTING_DATABASE
from citadelle.model.parsing.quoting import entry, literal
from citadelle.model.topology import Topology
from citadelle.shared.pooler import NEXT_CLIENT

# One entry may hold the first share of a pooler's session connections; above the second share, they
# are running short.
ENTRY_SHARE, CROWDED = 0.75, 0.8
# The default size of HikariCP's and node-postgres's pools.
USUAL_POOL = 10
RESET_QUERY = f"DISCARD ALL {NEXT_CLIENT}"
# How long a connection is reused; less when its place is shared with other session entries.
REUSE_SECONDS, SHARED_REUSE_SECONDS = 3600, 60


@dataclass(frozen=True)
class PoolEntry:
    """A line of databases.ini: ``most`` connections in all, ``size`` per role (0: on demand)."""

    name: str
    database: str
    port: int
    session: bool
    size: int
    most: int
    reuses_sessions: bool = False
    # Whether PgBouncer adds the client's address to its application_name.
    adds_address: bool = False

    @property
    def shares_sessions(self) -> bool:
        """Whether it takes its connections from the pooler's `SessionCapacity`."""
        return self.session and not self.size

    @property
    def lifetime(self) -> int:
        """For how many seconds a connection serves further clients; 0 if it serves only one."""
        if self.session and not self.reuses_sessions:
            return 0
        return SHARED_REUSE_SECONDS if self.shares_sessions else REUSE_SECONDS

    @property
    def connect_query(self) -> str:
        """The SQL that tells PostgreSQL (docker/extension) which pool a connection belongs to."""
        if self.session:
            return f"SET citadelle.session_pool = on {NEXT_CLIENT}"
        address = "SET citadelle.adds_address = on; " if self.adds_address else ""
        return (
            f"{address}SET citadelle.session_entry = {literal(entry(self.database, '_session'))}; "
            "SET citadelle.transaction_pool = on"
        )


@dataclass(frozen=True)
class SessionCapacity:
    """A pooler's session connections: ``shared`` by all entries, ``ceiling`` for one entry."""

    shared: int
    ceiling: int


def session_capacity(topology: Topology) -> SessionCapacity:
    """Return one pooler's session capacity: the poolers split the direct connection slots."""
    s = topology.settings
    shared = max(topology.direct_connections // len(topology.pgbouncer), s.pgbouncer_pool_size)
    return SessionCapacity(
        shared, max(int(shared * ENTRY_SHARE), s.pool_ceiling, s.pgbouncer_sessions)
    )


def connections_needed(topology: Topology, clients: Sequence[int]) -> int:
    """Return the PG_MAX_CONNECTIONS that lets one pooler serve these session clients by entry."""
    capacity, now = session_capacity(topology), topology.settings.pg_max_connections
    total, largest = (math.ceil(n / CROWDED) for n in (sum(clients), max(clients, default=0)))
    if total <= capacity.shared and largest <= capacity.ceiling:
        return now
    shared = max(total, math.ceil(largest / ENTRY_SHARE))
    return now - topology.direct_connections + shared * len(topology.pgbouncer)


def entries(topology: Topology) -> list[PoolEntry]:
    """Return the entries of databases.ini, except the one for password lookups."""
    s, sessions = topology.settings, session_capacity(topology).ceiling
    found, rw, ro = [], s.haproxy_rw_port, s.haproxy_ro_port
    shared = s.pooler_connections - s.lookup_connections - s.pgbouncer_sessions
    only_sessions = s.transaction_pooling == "non"
    pool_entry = partial(PoolEntry, adds_address=s.pgbouncer_client_address == "oui")
    for one in s.catalog.databases:
        name, size, reuses = one.name, one.pool_size, one.reuse_sessions
        session = only_sessions or one.pool_mode == "session"
        most = size or (sessions if session else shared)
        found += [
            pool_entry(entry(name), name, rw, session, size, most, reuses),
            pool_entry(entry(name, "_ro"), name, ro, session, size, most, reuses),
            pool_entry(entry(name, "_session"), name, rw, True, 0, sessions, reuses),
        ]
    if any(role.list_databases for role in s.catalog.roles):
        # It grows on demand: Tryton opens a second connection while its first is in a transaction.
        most = sessions if only_sessions else shared
        found.append(pool_entry(LISTING_DATABASE, LISTING_DATABASE, rw, only_sessions, 0, most))
    return found
