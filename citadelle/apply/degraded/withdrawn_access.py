"""Keep a node that returns with old files from admitting an account whose access was withdrawn.

Locks and passwords are in the catalog, which replicates. Networks and methods are in files, so each
PostgreSQL and PgBouncer refuses the members of a group that has its name. An account that new files
restrict joins the group of each absent node, and the group is dropped once that node has the files.
"""

from __future__ import annotations

import json
import math
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

from citadelle.apply.state import access_rules, hba_rules
from citadelle.base import files
from citadelle.base.progress import printable, warn
from citadelle.clients.postgres import run_sql
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from citadelle.model.parsing.quoting import identifier
from citadelle.model.topology import Topology
from citadelle.model.topology.credentials import REFUSED_GROUP

# These statements must not wait for a synchronous standby, which may be the absent node.
SESSION = "SET default_transaction_read_only = off; SET synchronous_commit = local;\n"
ACCOUNTS = f"""
SELECT coalesce(json_object_agg(a.rolname, ARRAY(SELECT g.rolname FROM pg_roles g
  WHERE pg_has_role(a.oid, g.oid, 'MEMBER') AND NOT g.rolname ^@ '{REFUSED_GROUP}')), '{{}}')
FROM pg_roles a WHERE NOT a.rolsuper AND a.rolname !~ '^pg_'
  AND (a.rolcanlogin OR NOT EXISTS (SELECT FROM pg_auth_members WHERE roleid = a.oid)
    OR EXISTS (SELECT FROM pg_database WHERE datdba = a.oid));
"""  # noqa: S608  # a constant
GROUPS = f"SELECT rolname FROM pg_roles WHERE rolname ^@ '{REFUSED_GROUP}';"  # noqa: S608  # same
REFUSED_BY_ALL = """
SELECT coalesce(json_agg(rolname), '[]') FROM pg_roles
WHERE ARRAY(SELECT roleid FROM pg_auth_members WHERE member = pg_roles.oid) @> ARRAY[{}]::oid[];
"""
CREATE = "SELECT 'CREATE ROLE {0} NOLOGIN' WHERE to_regrole('{0}') IS NULL \\gexec\n"
NEXT_SEGMENT = "SELECT pg_logical_emit_message(false, 'citadelle', ''), pg_switch_wal();\n"
SEGMENT_MB, MOST_SEGMENTS = 16, 16


def _absent(topology: Topology, kind: str) -> list[str]:
    return [node for node in topology.of(kind) if not topology.is_present(node)]


def delivered_rules(cluster: Cluster) -> dict[str, str]:
    """Return, for each kind of node of which one is absent, the rules that the others have now."""
    topology = cluster.topology
    return {
        kind: access_rules.delivered(cluster, kind)
        for kind in access_rules.FILES
        if _absent(topology, kind)
    }


@contextmanager
def changing_accounts(cluster: Cluster, primary: str) -> Iterator[None]:
    """Make the block's SQL hold on the nodes that will return.

    An old pooler admits any account from any network, unless its rules name that account. An old
    PostgreSQL may have the rules of a former account of the same name.
    """
    topology = cluster.topology
    known = json.loads(run_sql(topology, primary, ACCOUNTS)) if topology.absence.names else {}
    try:
        yield
    finally:
        refuse_on_absent(cluster, primary, {"pgbouncer": access_rules.OPEN}, but=known)
        if nodes := _absent(topology, "pg"):
            added = json.loads(run_sql(topology, primary, ACCOUNTS)).keys() - known.keys()
            _refuse(topology, primary, nodes, sorted(added))
        outdate_replicas(topology, primary)


def refuse_on_absent(
    cluster: Cluster, primary: str, former: Mapping[str, str], but: Collection[str] = ()
) -> None:
    """Have the absent nodes refuse the accounts that are restricted since the ``former`` rules."""
    topology = cluster.topology
    for kind, text in former.items():
        nodes = _absent(topology, kind)
        restricted = _restricted(cluster, primary, nodes[0], text) if nodes else []
        if not (accounts := [account for account in restricted if account not in but]):
            continue
        _refuse(topology, primary, nodes, accounts)
        outdate_replicas(topology, primary)
        _warn(
            f"L'accès de {printable(', '.join(accounts))} est restreint. Du retour de "
            f"{', '.join(nodes)} jusqu'à « {topology.absence.command} », il y sera refusé."
        )


def _refuse(topology: Topology, primary: str, nodes: list[str], accounts: list[str]) -> None:
    if not accounts:
        return
    sql, members = SESSION, ", ".join(map(identifier, accounts))
    for group in (REFUSED_GROUP + node for node in nodes):
        sql += f"{CREATE.format(group)}GRANT {group} TO {members};\n"
    run_sql(topology, primary, sql)


def remember_rules(cluster: Cluster, changing: Collection[str] = ()) -> None:
    """Save the rules that are about to be replaced, unless older ones are still saved.

    A start may end without a primary, and a node may fail before it gets the new rules. The next
    run could then no longer tell from the other nodes what was restricted. The rules are those of
    the ``changing`` files, and of each kind of node of which one is absent.
    """
    remembered = _remembered(cluster)
    kinds = {
        kind
        for kind in access_rules.FILES
        if access_rules.FILES[kind] in changing or _absent(cluster.topology, kind)
    }
    if kinds := kinds - remembered.keys():
        former = remembered | {kind: access_rules.delivered(cluster, kind) for kind in kinds}
        files.replace(cluster.home.former_rules, json.dumps(former).encode())


def refuse_remembered(cluster: Cluster, primary: str) -> None:
    """Have the absent nodes refuse the accounts that are restricted since `remember_rules`."""
    for kind, text in _remembered(cluster).items():
        if nodes := _absent(cluster.topology, kind):
            groups = ", ".join(f"to_regrole('{REFUSED_GROUP}{node}')" for node in nodes)
            refused = run_sql(cluster.topology, primary, REFUSED_BY_ALL.format(groups))
            refuse_on_absent(cluster, primary, {kind: text}, but=json.loads(refused))
    cluster.home.former_rules.unlink(missing_ok=True)


def _remembered(cluster: Cluster) -> dict[str, str]:
    file = cluster.home.former_rules
    return dict(json.loads(file.read_bytes())) if file.exists() else {}


def _warn(warning: str) -> None:
    warn(warning)


def _restricted(cluster: Cluster, primary: str, node: str, former: str) -> list[str]:
    topology, settings = cluster.topology, cluster.settings
    old = access_rules.for_clients(topology, former)
    new = access_rules.for_clients(topology, access_rules.wanted(cluster, node))
    if node in topology.pg:
        databases = hba_rules.databases([*old, *new])
    else:  # PostgreSQL refuses a database that is no longer declared, whatever a pooler lets by
        databases = {
            entry.name for entry in pools.entries(topology) if entry.database in settings.databases
        }
    accounts = json.loads(run_sql(topology, primary, ACCOUNTS))
    for internal in (
        settings.replicator_user,
        settings.rewind_user,
        settings.pgbouncer_auth_user,
        settings.monitoring_user,
    ):
        accounts.pop(internal, None)
    return hba_rules.restricted(old, new, accounts, databases)


def outdate_replicas(topology: Topology, primary: str) -> None:
    """Skip enough WAL that a returning replica gets no reads until it has replayed this point."""
    if _absent(topology, "pg"):
        # The first switch may only skip the end of a segment.
        segments = 1 + math.ceil(topology.settings.haproxy_ro_max_lag_mb / SEGMENT_MB)
        run_sql(topology, primary, SESSION + NEXT_SEGMENT * min(segments, MOST_SEGMENTS))


def release(topology: Topology, primary: str) -> None:
    """Drop the groups of the present nodes; the caller has made them load the current rules."""
    for group in run_sql(topology, primary, GROUPS).splitlines():
        if topology.is_present(group.removeprefix(REFUSED_GROUP)):
            run_sql(topology, primary, f"{SESSION}DROP ROLE {identifier(group)};")
