"""Find the applications that need session pooling, and check that its pools are large enough."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbouncer, postgres
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from citadelle.model.topology import Topology

Row = dict[str, Any]

# docker/extension/needs.c provides this setting.
NEEDS = """
SELECT coalesce(json_agg(json_build_array(datname, rolname, application, kind, seconds)), '[]')
FROM json_to_recordset(current_setting('citadelle.session_needs', true)::json)
    AS n (datid oid, usesysid oid, application text, kind text, seconds int)
JOIN pg_database d ON d.oid = datid JOIN pg_roles r ON r.oid = usesysid;
"""
ANSWER_SECONDS = 10
# A pool opens one backend at a time, in about 15 ms: from this rate on, clients queue noticeably.
LOGINS_PER_SECOND = 10
# docker/watch/page/sessions.js has the same table.
KINDS = {
    "advisory lock": "verrou consultatif",
    "cursor": "curseur WITH HOLD",
    "currval": "currval ou lastval",
    "listen": "LISTEN",
    "many statements": "trop de requêtes préparées",
    "migration": "migration de schéma",
    "prepare": "PREPARE ou DEALLOCATE",
    "reset": "RESET d'un réglage donné à la connexion",
    "role": "SET ROLE",
    "setting": "SET",
    "temporary table": "table temporaire",
    "unnamed statement": "requête préparée sans nom (lib/pq)",
}


def session_needs(cluster: Cluster) -> Iterator[Row]:
    """Yield each database, role and application that met a limit of transaction pooling."""

    def on(node: str) -> list[list[Any]]:
        with ignoring(CitadelleError):  # `status` names a node that does not answer
            output = postgres.run_sql(cluster.topology, node, NEEDS, seconds=ANSWER_SECONDS)
            return list(json.loads(output))
        return []

    found: dict[tuple[str, str, str], list[tuple[str, int]]] = defaultdict(list)
    with ThreadPoolExecutor() as pool:
        for rows in pool.map(on, cluster.pg):
            for database, role, application, kind, seconds in rows:
                found[database, role, application].append((KINDS.get(kind, kind), seconds))
    for (database, role, application), seen in sorted(found.items()):
        who = {"base": database, "role": role, "application": application}
        yield who | {"kinds": sorted(dict(seen)), "seconds": min(age for _, age in seen)}


def pool_rows(cluster: Cluster) -> Iterator[Row]:
    """Yield the pools of every pooler that answers; `status` reports those that do not."""
    shared = {one.name for one in pools.entries(cluster.topology) if one.shares_sessions}
    for pooler in cluster.topology.present(cluster.pgbouncer):
        with ignoring(CitadelleError), pgbouncer.closing_console(cluster, pooler) as console:
            rates = pgbouncer.login_rates(console)
            for pool in pgbouncer.pools(console):
                name, logins = f"{pooler}/{pool['database']}", rates.get(pool["database"], 0)
                shares = pool["database"] in shared
                yield {**pool, "name": name, "shares_sessions": shares, "logins": logins}


def frequent_logins(topology: Topology, rows: Iterable[Row]) -> Iterator[Row]:
    """Yield each database whose session clients connect often enough to gain from reuse."""
    fresh = {one.name: one.database for one in pools.entries(topology) if not one.lifetime}
    rates: Counter[str] = Counter()
    # The rate is that of an entry on one pooler, and is repeated for each role.
    for row in {row["name"]: row for row in rows if row["database"] in fresh}.values():
        rates[fresh[row["database"]]] += row["logins"]
    for database, rate in sorted(rates.items()):
        if rate >= LOGINS_PER_SECOND:
            yield {"base": database, "rate": rate}


def session_shortage(topology: Topology, rows: Iterable[Row]) -> Iterator[Row]:
    """Yield one row if the current session clients would nearly fill a single pooler."""
    clients: Counter[str] = Counter()
    for row in rows:
        if row["shares_sessions"]:
            clients[row["database"]] += int(row["cl_active"]) + int(row["cl_waiting"])
    needed = pools.connections_needed(topology, [*clients.values()])
    if needed > topology.settings.pg_max_connections:
        [(name, largest)] = clients.most_common(1)
        room = pools.session_capacity(topology)
        yield {
            "text": f"{clients.total()} clients en mode session, dont {largest} sur {name} : un "
            f"PgBouncer en sert {room.shared}, et {room.ceiling} par base",
            "needed": needed,
        }


def tunnelled(topology: Topology) -> Iterator[Row]:
    """Yield one row if a load balancer sends its own machine's pooler through the tunnel."""
    pooling = {*map(topology.machine, topology.pgbouncer)}
    machines = [
        machine.name
        for balancer in topology.haproxy
        if (machine := topology.machine(balancer)) in pooling
        if not all(topology.skips_tunnel(balancer, node) for node in topology.pg)
    ]
    if machines:
        yield {"machines": machines, "port": topology.settings.pg_port}


def single_entry_server(topology: Topology) -> Iterator[Row]:
    """Yield a row if the loss of one server leaves the preferred site without an entry point."""
    servers = {topology.machine(node).name for node in topology.pg if not topology.is_remote(node)}
    for kind in ("haproxy", "pgbouncer"):
        near = [node for node in topology.of(kind) if not topology.is_remote(node)]
        holders = {topology.machine(node).name for node in near}
        others = sorted(servers - holders)
        if len(holders) == 1 and others:
            number = max(int(node.removeprefix(kind)) for node in topology.of(kind)) + 1
            yield {
                "node": near[0],
                "server": holders.pop(),
                "other": others[0],
                "new": f"{kind}{number}",
            }
