"""Read the accounts and the databases of a server, and keep that reading with a node's data.

It holds password verifiers, so it is never written on the workstation.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, TypedDict

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff.confined import WRITE_ANY, Confined, Volume, owned
from citadelle.clients.postgres import run_sql
from citadelle.databases import kept_databases, state
from citadelle.databases.drift import internal
from citadelle.databases.state import DATABASE, ROLE, State
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.validation.catalog_rules import SYSTEM_DATABASES
from citadelle.shared.data_paths import DATA

FILE = f"{DATA}/acces-du-jour.json"
READ = f"if [ -f {FILE} ] && [ ! -L {FILE} ]; then cat {FILE}; fi"
WRITE = f"umask 077; rm -f {FILE}.new; cat > {FILE}.new; sync {FILE}.new; mv -T {FILE}.new {FILE}"
REMOVE = f"rm -f {FILE} {FILE}.new"
# A broken server may be the reason for the restore.
ANSWER_SECONDS = 20
# Loads and restores make temporary databases and roles whose names begin so.
TEMPORARY = ("citadelle_load", "citadelle_restore")
QUERY = """
SELECT jsonb_build_object(
  'system', (SELECT system_identifier::text FROM pg_control_system()),
  'at', coalesce(extract(epoch FROM
    CASE WHEN pg_is_in_recovery() THEN pg_last_xact_replay_timestamp() ELSE now() END), 0),
  'timeline', CASE WHEN pg_is_in_recovery() THEN 0
    ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END,
  'accounts', (SELECT jsonb_object_agg(rolname, jsonb_build_object(
      'verifier', rolpassword, 'login', rolcanlogin, 'connection_limit', rolconnlimit,
      'expires', coalesce(rolvaliduntil, 'infinity'),
      'powers', ARRAY(SELECT power FROM (VALUES ('SUPERUSER', rolsuper), ('CREATEDB', rolcreatedb),
        ('CREATEROLE', rolcreaterole), ('REPLICATION', rolreplication),
        ('BYPASSRLS', rolbypassrls)) AS all_powers (power, held) WHERE held),
      'groups', ARRAY(SELECT pg_get_userbyid(roleid) FROM pg_auth_members WHERE member = a.oid
        AND NOT pg_get_userbyid(roleid) ^@ 'citadelle_refuses_par_'),
      'databases', ARRAY(SELECT datname FROM pg_database, aclexplode(datacl)
        WHERE grantee = a.oid)))
    FROM pg_authid a WHERE rolname !~ '^(pg|citadelle_refuses_par)_'));
"""
UNDONE = r"SELECT 'TABLE citadelle.undone' WHERE to_regclass('citadelle.undone') IS NOT NULL \gexec"


@dataclass(frozen=True, repr=False)
class Account:
    """A role as PostgreSQL has it."""

    verifier: str | None
    login: bool
    connection_limit: int
    expires: str
    powers: Sequence[str]
    groups: Sequence[str]
    # These are the databases on which it has a privilege of its own.
    databases: Sequence[str]


class Undone(TypedDict, total=False):
    """What a restore has undone. It has every key, or none if there was no restore."""

    at: float
    # These give the fields of each `Account` that the restore has changed, before and after it.
    before: dict[str, dict[str, Any]]
    after: dict[str, dict[str, Any]]
    # The restore has lost these undeclared databases.
    databases: list[str]


@dataclass(frozen=True)
class Snapshot:
    """The applications' accounts and databases at the time ``at``, in seconds since 1970."""

    system: str
    at: float
    # This is 0 if a replica was read.
    timeline: int
    accounts: Mapping[str, Account]
    # These are the roles that the files, as last applied, keep from logging in.
    closed: Sequence[str]
    # This gives the OID of each database.
    databases: Mapping[str, int]
    # This gives, for each vanished database, the timeline that has it, or else 0.
    vanished: Mapping[str, int]
    # These are the dropped databases that an earlier restore has brought back.
    returned: Sequence[str] = ()
    # This is what the last restore has undone, as undone.py records it.
    undone: Undone = field(default_factory=Undone, repr=False)

    @property
    def in_use(self) -> set[str]:
        """The databases that nobody has dropped, even if the last restore preceded them."""
        return {*self.databases, *self.undone.get("databases", ())} - {*self.returned}

    @classmethod
    def parse(cls, values: Mapping[str, Any]) -> Snapshot:
        """Return the snapshot that a JSON object describes."""
        accounts = {name: Account(**one) for name, one in values["accounts"].items()}
        return cls(**{**values, "accounts": accounts})


@dataclass(frozen=True)
class Stored:
    """What a command keeps until today's access is in force; ``report`` is in French."""

    today: Snapshot | None = None
    report: Sequence[str] = ()


def read(topology: Topology, node: str) -> Snapshot:
    """Read one server; raise CitadelleError if it does not answer."""
    sql = f"SET timezone = UTC;{QUERY}{state.QUERY}"
    first, _, rest = run_sql(topology, node, sql, seconds=ANSWER_SECONDS).partition("\n")
    values = json.loads(first)
    observed = State.parse(rest)
    values["accounts"] = {
        name: account
        for name, account in values["accounts"].items()
        if name not in internal.roles(topology.settings) and not name.startswith(TEMPORARY)
    }
    values["closed"] = [
        name for (kind, name), spec in observed.applied.items() if kind == ROLE and is_closed(spec)
    ]
    kept = kept_databases.read(topology, node)
    values["returned"] = [name for name, original in kept.items() if name == original]
    values["databases"] = {
        name: database["oid"]
        for name, database in observed.databases.items()
        if name not in (*SYSTEM_DATABASES, *TEMPORARY)
    }
    values["undone"] = json.loads(run_sql(topology, node, UNDONE).strip() or "{}")
    values["vanished"] = {}
    for (kind, name), spec in observed.applied.items():
        if kind == DATABASE and observed.vanished((kind, name)):
            values["vanished"][name] = state.timeline_having(topology.settings, spec)
            if spec.get("reader") in values["accounts"]:
                values["accounts"][spec["reader"]]["databases"].append(name)
    return Snapshot.parse(values)


def is_closed(spec: state.Spec) -> bool:
    """Tell whether a role's spec keeps it from logging in."""
    return any(spec.get(key) for key in ("locked", "group", "removed"))


def latest(cluster: Cluster, keeper: str, since: float) -> Snapshot | None:
    """Return the most recent state that is known, or None if it is older than ``since``.

    Without a primary, it is a replica's, or the one that an interrupted command left on ``keeper``.
    """
    found = []
    for node in cluster.pg:
        with ignoring(CitadelleError):
            found.append(read(cluster.topology, node))
            if found[-1].timeline:
                return found[-1]
    if stored := load(cluster, keeper).today:
        found.append(stored)
    return max((one for one in found if one.at >= since), key=lambda one: one.at, default=None)


def store(cluster: Cluster, node: str, content: Stored) -> None:
    """Write the file, which only root reads, beside a node's data directory."""
    _on(cluster, node).run("sh", "-euc", WRITE, stdin=json.dumps(asdict(content)).encode())


def load(cluster: Cluster, node: str) -> Stored:
    """Return what `store` has written, which is empty if there is no file."""
    if _volume(cluster, node) not in owned(cluster, "volume"):
        return Stored()
    values = json.loads(_on(cluster, node).run("sh", "-euc", READ) or "{}")
    today = Snapshot.parse(values["today"]) if values.get("today") else None
    return Stored(today, values.get("report", ()))


def forget(cluster: Cluster, node: str) -> None:
    """Remove the file."""
    _on(cluster, node).run("sh", "-euc", REMOVE)


def _volume(cluster: Cluster, node: str) -> str:
    return f"{cluster.name}_data-{node}"


def _on(cluster: Cluster, node: str) -> Confined:
    """Return a container that has a node's data volume, and whose output is not logged."""
    image = cluster.topology.there(images.name(cluster.topology, "pg"), node)
    mounts = [Volume(_volume(cluster, node), DATA)]
    return Confined(image, user=0, rights=WRITE_ANY, mounts=mounts, logged=False)
