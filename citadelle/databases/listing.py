"""List the databases with their size, accounts, connections and connection URLs."""

from __future__ import annotations

import json
from typing import Any

from citadelle import pki
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import run_sql
from citadelle.model.catalog import Profile
from citadelle.model.cluster import Cluster
from citadelle.model.network.connection_strings import Target, offered_entries
from citadelle.model.parsing import quoting
from citadelle.model.parsing.variables import READER_SUFFIX

QUERY = """
SELECT jsonb_build_array(
  (SELECT coalesce(jsonb_object_agg(datname, jsonb_build_object('size_bytes', pg_database_size(oid),
      'encoding', pg_encoding_to_char(encoding), 'locale', coalesce(datlocale, datcollate),
      'connections', (SELECT count(*) FROM pg_stat_activity
        WHERE datid = d.oid AND backend_type = 'client backend'))), '{}')
    FROM pg_database d WHERE NOT datistemplate AND datname <> 'postgres'),
  (SELECT jsonb_object_agg(rolname, jsonb_build_object('login', rolcanlogin,
      'expires', nullif(rolvaliduntil, 'infinity'))) FROM pg_roles));
"""
ABSENT = dict.fromkeys(("size_bytes", "encoding", "locale", "connections"))


def describe(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the databases sorted by name, in the stable format of docs/scripts.md."""
    s, leader = cluster.settings, Patroni(cluster).require_leader()
    sql = f"SET timezone = {quoting.literal(s.time_zone)};{QUERY}"
    there, roles = json.loads(run_sql(cluster.topology, leader, sql))
    accounts: dict[str, list[dict[str, Any]]] = {}
    for role in s.catalog.roles:
        admin = dict.fromkeys(s.databases, "dba") if s.catalog.is_dba(role) else {}
        for base, profile in {**admin, **s.catalog.profiles(role)}.items():
            reader = quoting.suffixed(role.name, READER_SUFFIX)
            accounts.setdefault(base, []).extend(
                {"name": name, "profile": Profile.READ if name == reader else profile}
                | {"networks": s.catalog.networks(role), **roles[name]}
                for name in s.catalog.accounts(role)
                if name in roles
            )
    return [
        {
            "name": name,
            "declared": (known := name in s.databases),
            "owner": s.databases.get(name),
            **there.get(name, ABSENT),
            "pool_mode": s.catalog.database(name).pool_mode if known else None,
            "roles": accounts.get(name, []),
            "addresses": addresses(cluster, name, s.databases[name]) if known else {},
        }
        for name in sorted({*there, *s.databases})
    ]


def target(cluster: Cluster, entry: str, name: str, role: str) -> Target:
    """Return what a client needs to reach a database through an entry."""
    return Target.of(cluster.topology, entry, name, role, str(pki.clients_file(cluster.home)))


def addresses(cluster: Cluster, name: str, role: str) -> dict[str, dict[str, str]]:
    """Return a database's URLs by entry. Scripts give ``url`` and ``one_host`` to any driver."""
    found = {}
    for entry in offered_entries(cluster.topology):
        place = target(cluster, entry, name, role)
        found[entry] = {
            "url": place.url,
            "one_host": place.one_host.url,
            "jdbc": place.jdbc,
            "libpq": place.libpq,
            "libpq_one_host": place.one_host.libpq,
        }
    return found
