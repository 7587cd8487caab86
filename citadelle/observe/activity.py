"""Show the sessions of one PostgreSQL node, live in pg_activity or as a single listing."""

from __future__ import annotations

import json
import secrets
from dataclasses import dataclass

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.base.signals import uninterrupted
from citadelle.clients import engine, postgres
from citadelle.clients.oneoff import confined, jobs
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.data_paths import DATA

PROGRAM = jobs.program_command("tools/top.py")
# The superuser's reads are audited, which would add about thirty long lines at each refresh. They
# are turned off as for Patroni (config/postgresql/schema.sql.j2); the connection is still logged.
UNAUDITED = "-c pgaudit.log=ddl,role"
# A query's text is in the encoding of its own database, so it is fetched as bytes.
SESSIONS = """
SELECT json_build_object(
    'pid', pid, 'database', datname, 'role', usename, 'application', application_name,
    'state', state, 'wait', wait_event_type || ':' || wait_event,
    'seconds', extract(epoch FROM clock_timestamp() - coalesce(xact_start, query_start))::int,
    'blockers', CASE wait_event_type WHEN 'Lock' THEN pg_blocking_pids(pid) ELSE '{}' END,
    'query', encode(textsend(query), 'hex')
)
FROM pg_stat_activity
WHERE datname IS NOT NULL AND pid <> pg_backend_pid() AND (state <> 'idle' OR pid IN (
    SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE wait_event_type = 'Lock'
))
ORDER BY coalesce(xact_start, query_start), pid;
"""


@dataclass(frozen=True)
class Session:
    """A session that is not idle, or blocks another; ``seconds`` is its transaction's age."""

    pid: int
    database: str
    role: str | None
    application: str
    state: str
    wait: str | None
    seconds: int | None
    blockers: list[int]
    query: str

    def __str__(self) -> str:
        who = f"{self.pid} {self.database} {self.role or '-'} {self.application or '-'}"
        facts = [f"{self.state} depuis {self.seconds or 0} s"]
        if self.blockers:
            facts.append(f"bloquée par {', '.join(map(str, self.blockers))}")
        elif self.wait and self.state == "active":
            facts.append(f"attend {self.wait}")
        query = " ".join(self.query.split())
        return f"{printable(who)} : {', '.join(facts)}\n    {printable(query)}"


def require_database(topology: Topology, node: str, name: str) -> None:
    """Raise CitadelleError for an unknown database, which would otherwise just look idle."""
    sql = "SELECT json_agg(datname ORDER BY datname) FROM pg_database WHERE NOT datistemplate;"
    known = json.loads(postgres.run_sql(topology, node, sql))
    if name not in known:
        raise CitadelleError(f"Base inconnue : {name}. Connues : {', '.join(known)}.")


def sessions(topology: Topology, node: str, database: str = "") -> list[Session]:
    """Return the sessions of one database or of all, the oldest transaction first."""
    lines = postgres.run_sql(topology, node, SESSIONS).split("\n")
    return [
        Session(**row | {"query": bytes.fromhex(row["query"]).decode(errors="replace")})
        for row in map(json.loads, filter(None, lines))
        if database in ("", row["database"])
    ]


def exact_pattern(name: str) -> str:
    """Return a case-sensitive regular expression that matches only this name (manual, 9.7.3)."""
    spelled = (c if c.isascii() and c.isalnum() else f"\\U{ord(c):08x}" for c in name)
    return f"(?c)^{''.join(spelled)}$"


def follow(cluster: Cluster, node: str, database: str = "") -> int:
    """Run pg_activity on the operator's terminal, and return its exit code.

    It runs in a container of its own next to the node, so PostgreSQL's image needs no extra
    package. It has PostgreSQL's uid, and so connects through the pod's abstract socket without a
    password. It reads postmaster.pid and the node's processes to show each session's CPU and I/O.
    """
    topology, s = cluster.topology, cluster.settings
    server = topology.container(node)
    name = topology.container(f"{node}-top-{secrets.token_hex(4)}")
    data = confined.Volume(f"{cluster.name}_data-{node}", DATA, read_only=True)
    beside = confined.Confined(
        compose.tools_image(cluster, topology.machine(node)),
        network=f"container:{server}",
        user=UID[Role.PG],
        name=name,
        beside=server,
        mounts=[data],
        terminal=True,
        logged=False,
        memory_mb=256,
        processes=16,
        environment={"TERM": "xterm-256color", "PGOPTIONS": UNAUDITED},
        labels=confined.labels(cluster),
    )
    connection = ("--host=@citadelle", f"--port={s.pg_port}", f"--username={s.postgres_user}")
    only = [f"--filter=dbname:{exact_pattern(database)}"] if database else []
    # Sizes would scan every file of every database at each refresh; the monitoring page has them.
    arguments = (*PROGRAM, *connection, "--dbname=postgres", "--no-db-size", *only)
    try:
        return engine.interactive(beside.command(*arguments, stdin=True))
    finally:
        # Otherwise the container and its superuser session would outlive a closed terminal.
        with uninterrupted(), ignoring(CitadelleError):
            engine.containers.remove(name)
