"""What the poolers offer their clients: three entries for each database."""

from __future__ import annotations

from dataclasses import dataclass

from citadelle.model.catalog import LISTING
from citadelle.model.quoting import entry
from citadelle.model.settings import Settings


@dataclass(frozen=True)
class Entry:
    """One line of databases.ini: ``most`` connections in all, ``size`` a role (0: by need)."""

    name: str
    database: str
    port: int
    session: bool
    size: int
    most: int


def entries(s: Settings) -> list[Entry]:
    """Return them, but for the poolers' own lookups."""
    found, rw, ro = [], s.haproxy_rw_port, s.haproxy_ro_port
    shared = s.pooler_connections - s.lookup_connections - s.pgbouncer_sessions
    for one in s.catalog.databases:
        name, session, size = one.name, one.pool_mode == "session", one.pool_size
        sessions = s.pgbouncer_sessions
        # Alone, a database shares with nobody: its sessions are all there are.
        alone = sessions if len(s.catalog.databases) == 1 else 0
        found += [
            Entry(entry(name), name, rw, session, size, size or shared),
            Entry(entry(name, "_ro"), name, ro, session, size, size or shared),
            Entry(entry(name, "_session"), name, rw, True, alone, sessions),
        ]
    if any(role.list_databases for role in s.catalog.roles):
        # By need: Tryton opens a second connection there while its first is in a transaction.
        found.append(Entry(LISTING, LISTING, rw, False, 0, shared))
    return found
