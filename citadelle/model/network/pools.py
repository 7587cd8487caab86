"""What the poolers offer their clients: three entries for each database."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from citadelle.model.catalog import LISTING
from citadelle.model.parsing.quoting import entry, literal
from citadelle.model.topology import Topology

# Of a pooler's session connections: what one entry may hold, and from where they are short.
ENTRY_SHARE, CROWDED = 0.75, 0.8
# The default size of HikariCP's and node-postgres's pools.
USUAL_POOL = 10


@dataclass(frozen=True)
class Entry:
    """One line of databases.ini: ``most`` connections in all, ``size`` a role (0: by need)."""

    name: str
    database: str
    port: int
    session: bool
    size: int
    most: int
    refuses_state: bool = False

    @property
    def shares_sessions(self) -> bool:
        """Whether it takes its connections from the pooler's `SessionRoom`."""
        return self.session and not self.size

    @property
    def connect_query(self) -> str:
        """What tells PostgreSQL (docker/extension) which pool a connection is in."""
        if self.session:
            return "SET citadelle.session_pool = on"
        return (
            f"SET citadelle.session_entry = {literal(entry(self.database, '_session'))}; "
            f"SET citadelle.refuse_session_state = {'on' if self.refuses_state else 'off'}; "
            "SET citadelle.transaction_pool = on"
        )


@dataclass(frozen=True)
class SessionRoom:
    """The connections of one pooler's session entries: all together, and each at most."""

    shared: int
    ceiling: int


def session_room(topology: Topology) -> SessionRoom:
    """Return it: the poolers divide among them the places that direct clients may also take."""
    s = topology.settings
    shared = max(topology.direct_connections // len(topology.pgbouncer), s.pgbouncer_pool_size)
    return SessionRoom(shared, max(int(shared * ENTRY_SHARE), s.pool_ceiling, s.pgbouncer_sessions))


def connections_needed(topology: Topology, clients: Sequence[int]) -> int:
    """Return a PG_MAX_CONNECTIONS at which one pooler serves so many session clients by entry."""
    room, now = session_room(topology), topology.settings.pg_max_connections
    total, largest = (math.ceil(n / CROWDED) for n in (sum(clients), max(clients, default=0)))
    if total <= room.shared and largest <= room.ceiling:
        return now
    shared = max(total, math.ceil(largest / ENTRY_SHARE))
    return now - topology.direct_connections + shared * len(topology.pgbouncer)


def entries(topology: Topology) -> list[Entry]:
    """Return them, but for the poolers' own lookups."""
    s, sessions = topology.settings, session_room(topology).ceiling
    found, rw, ro = [], s.haproxy_rw_port, s.haproxy_ro_port
    shared = s.pooler_connections - s.lookup_connections - s.pgbouncer_sessions
    for one in s.catalog.databases:
        name, session, size = one.name, one.pool_mode == "session", one.pool_size
        most = size or (sessions if session else shared)
        refuses = (one.session_state or s.pgbouncer_session_state) == "refus"
        found += [
            Entry(entry(name), name, rw, session, size, most, refuses),
            Entry(entry(name, "_ro"), name, ro, session, size, most, refuses),
            Entry(entry(name, "_session"), name, rw, True, 0, sessions),
        ]
    if any(role.list_databases for role in s.catalog.roles):
        # By need: Tryton opens a second connection there while its first is in a transaction.
        found.append(Entry(LISTING, LISTING, rw, False, 0, shared))
    return found
