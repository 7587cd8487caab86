"""Decide how a delivered file takes effect: by a reload, at its next use, or by a restart."""

from __future__ import annotations

import json
import re
from enum import Enum, auto

import yaml

from citadelle.model.catalog import secret_settings
from citadelle.model.network import ldap_auth
from citadelle.model.topology.roles import Role

PARAMETERS, FILTER, EXPIRY_RULES = "postgresql.base.conf", "nftables.conf", "certificats.yml"
LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class Effect(Enum):
    """When the consumer of a file picks up its new content."""

    RESTART = auto()
    RELOAD = auto()
    NEXT_USE = auto()


# Any other file needs a restart, including CA certificates, which etcd and Patroni read only once.
FILES = {
    Role.PG: {
        "pg_hba.conf": Effect.RELOAD,
        PARAMETERS: Effect.RELOAD,
        **dict.fromkeys(ldap_auth.FILES, Effect.NEXT_USE),
        secret_settings.DELIVERED_FILE: Effect.NEXT_USE,
        "restore.conf": Effect.NEXT_USE,
        "processes.conf": Effect.NEXT_USE,
        # This covers only the values that Patroni takes from etcd: see `at_start`.
        "patroni.yml": Effect.NEXT_USE,
    },
    Role.PGBOUNCER: dict.fromkeys(
        ("pgbouncer.ini", "databases.ini", "pgbouncer_hba.conf", "userlist.txt"), Effect.RELOAD
    )
    | {"pools.ini": Effect.NEXT_USE},
    Role.HOLDER: {FILTER: Effect.RELOAD},
    Role.GUARD: {FILTER: Effect.RELOAD},
    Role.COPY: dict.fromkeys(
        ("pg_hba.conf", "restore.conf", "processes.conf", secret_settings.DELIVERED_FILE),
        Effect.NEXT_USE,
    ),
    Role.JOBS: dict.fromkeys(("schedule.ini", "processes.conf"), Effect.NEXT_USE),
    Role.WATCH: dict.fromkeys((EXPIRY_RULES, "alertes.yml"), Effect.RELOAD),
}
# Roles that keep their certificates in memory; the others read them for each connection.
CACHES_CERTIFICATES = (Role.PG, Role.GATEWAY, Role.HAPROXY, Role.PGBOUNCER, Role.AGENT, Role.BACKUP)
# The settings that RELOAD does not apply (column "changeable" of PgBouncer's SHOW CONFIG).
POOLER_AT_START = re.compile(
    rb"^(?:listen_|unix_socket_|pkt_buf|so_reuseport|track_extra_).*$", re.MULTILINE
)
POOLER_USERS = re.compile(rb'^"[^"]*"', re.MULTILINE)


def is_leaf(path: str) -> bool:
    """Tell whether a delivered file is a container's own certificate or key."""
    return path.startswith("tls/") and not path.startswith("tls/ca-")


def is_pgbackrest(path: str) -> bool:
    """Tell whether a delivered file is a configuration of pgBackRest."""
    return path.startswith("pgbackrest")


def effect(role: Role, path: str) -> Effect:
    """Return how a change to this file takes effect, apart from its `at_start` part."""
    if is_leaf(path):
        return Effect.RELOAD if role in CACHES_CERTIFICATES else Effect.NEXT_USE
    if is_pgbackrest(path) and role in (Role.BACKUP, Role.JOBS, Role.COPY):
        return Effect.NEXT_USE
    return FILES.get(role, {}).get(path, Effect.RESTART)


def at_start(role: Role, path: str, content: bytes) -> bytes:
    """Return the part of a file that only a restart applies."""
    if path == "pgbouncer.ini":
        return b"\n".join(POOLER_AT_START.findall(content))
    if path == "userlist.txt":
        # After RELOAD, a user who has left this file is kept, and cannot reach PostgreSQL.
        return b"\n".join(POOLER_USERS.findall(content))
    if role is Role.BACKUP and path == "pgbackrest.conf":
        # Its server reads the rest again for each connection.
        return b"\n".join(line for line in content.splitlines() if line.startswith(b"tls-"))
    if path == "patroni.yml":
        local = yaml.load(content, LOADER)  # noqa: S506  # a safe loader
        # Names and types stay: they filter what is read from etcd (docker/overrides/etcd3.py).
        local["etcd3"]["shared"] = local["bootstrap"]["dcs"] = _types(local["etcd3"]["shared"])
        return json.dumps(local).encode()
    return content if effect(role, path) is Effect.RESTART else b""


def _types(value: object) -> object:
    if isinstance(value, dict):
        return {name: _types(inner) for name, inner in value.items()}
    return type(value).__name__
