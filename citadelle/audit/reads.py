"""Cached reads of the cluster, shared by all controls, and helpers that build findings.

Each ``*_command`` function returns the command with which an auditor repeats a read by hand.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from typing import Any, Concatenate, ParamSpec, TypeVar

import httpx

from citadelle.audit.control import Finding
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import every_database
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import shell_word

P = ParamSpec("P")
T = TypeVar("T")
# A finding shows only its first faults, which are enough to act on.
SHOWN_FAULTS = 5
# With these HTTP statuses, a server or its gateway says that the request was not examined.
UNAVAILABLE = (
    httpx.codes.REQUEST_TIMEOUT,
    httpx.codes.TOO_MANY_REQUESTS,
    httpx.codes.BAD_GATEWAY,
    httpx.codes.SERVICE_UNAVAILABLE,
    httpx.codes.GATEWAY_TIMEOUT,
)


def cached(read: Callable[Concatenate[Cluster, P], T]) -> Callable[Concatenate[Cluster, P], T]:
    """Cache a function's results on its Cluster argument, so that a new audit reads again.

    The results are stored in the object itself, as with ``functools.cached_property``.
    """

    @functools.wraps(read)
    def answered(cluster: Cluster, /, *args: P.args, **kwargs: P.kwargs) -> T:
        answers = vars(cluster).setdefault("answers", {})
        key = (read, args, tuple(sorted(kwargs.items())))
        if key not in answers:
            answers[key] = read(cluster, *args, **kwargs)
        found: T = answers[key]
        return found

    return answered


def fresh(cluster: Cluster) -> Cluster:
    """Return a copy of the cluster without the cached reads."""
    return replace(cluster)


def conclude(faults: Iterable[str], good: str, command: str) -> Finding:
    """Return a finding that lists the faults, or that says ``good`` if there are none."""
    found = list(faults)
    more = len(found) - SHOWN_FAULTS
    found[SHOWN_FAULTS:] = [f"… et {more} de plus"] if more > 0 else []
    return Finding(not found, "\n".join(found) or good, command)


def no_answer(name: str, cause: str) -> CitadelleError:
    """Return the error that makes a control unverifiable because a component did not answer."""
    return CitadelleError(
        f"{name} n'a pas répondu ({cause}). Voyez « invoke status », puis relancez l'audit."
    )


def nothing_read(name: str, subject: str) -> CitadelleError:
    """Return the error that makes a control unverifiable because a read came back empty."""
    return CitadelleError(
        f"{name} : rien n'a été lu ({subject}). Voyez « invoke status », puis relancez l'audit."
    )


def http_status(node: str, response: httpx.Response) -> int:
    """Return a response's status; raise CitadelleError if the service was unavailable."""
    if response.status_code in UNAVAILABLE:
        raise no_answer(node, f"code HTTP {response.status_code}")
    return response.status_code


def on_each(nodes: Iterable[str], faults: Callable[[str], Iterable[str]]) -> list[str]:
    """Return the faults of each node, prefixed with its name.

    Raises:
        CitadelleError: when a node does not answer; the message includes the faults that were seen.
    """
    found, unknown = list[str](), []
    for node in nodes:
        try:
            found.extend(f"{node} : {fault}" for fault in faults(node))
        except CitadelleError as error:
            unknown.append(str(error))
    if unknown:
        raise CitadelleError("\n".join([*unknown, *found]))
    return found


def inside(cluster: Cluster, name: str, *argv: str) -> str:
    """Run a read-only command in a container; raise CitadelleError if it fails or is silent."""
    output = inside_or_empty(cluster, name, *argv)
    if not output.strip():
        raise nothing_read(name, " ".join(argv))
    return output


@cached
def inside_or_empty(cluster: Cluster, name: str, *argv: str) -> str:
    """Run a read-only command whose empty output is an answer; raise CitadelleError if it fails."""
    return engine.execute(cluster.topology.container(name), *argv)


def inside_command(cluster: Cluster, name: str, *argv: str, user: str = "") -> str:
    """Return the `docker exec` command with which an auditor repeats `inside`."""
    where = (*(("--user", user) if user else ()), cluster.topology.container(name))
    return " ".join(map(shell_word, ("docker", "exec", *where, *argv)))


@cached
def sql(cluster: Cluster, node: str, query: str, database: str = "postgres") -> tuple[str, ...]:
    """Run a query as superuser on a node's socket; return its rows, with ``|`` between columns."""
    silent = vars(cluster).setdefault("silent", set())
    try:
        if node not in silent:
            output = postgres.run_sql(cluster.topology, node, query, database=database)
            return tuple(output.splitlines())
    except CitadelleError as error:
        if "connection to server" not in str(error):
            raise
        silent.add(node)
    raise CitadelleError(f"{node} : état inconnu, PostgreSQL n'y répond pas (« invoke status »)")


def in_databases(
    cluster: Cluster, node: str, query: str, only: Collection[str] | None = None
) -> every_database.Answers:
    """Run a query in all the databases of a node, or in some."""
    sql(cluster, node, "SELECT;")  # names a node that does not answer
    return every_database.read(every_database.on_node(cluster.topology, node), query, only)


def conclude_databases(
    faults: list[str], unread: Collection[every_database.Unread], good: str, command: str
) -> Finding:
    """Conclude a control that goes over databases, and name those that were not read.

    Raises:
        CitadelleError: if one of those has data; the message includes the faults that were seen.
    """
    named = [*map(str, unread)]
    if any(one.has_data for one in unread):
        raise CitadelleError("\n".join([*named, *faults[:SHOWN_FAULTS]]))
    found = conclude(faults, good, command)
    return replace(found, seen="\n".join([found.seen, *named]))


def sql_command(cluster: Cluster, node: str, query: str, database: str = "postgres") -> str:
    """Return the psql command with which an auditor repeats `sql`."""
    argv = postgres.psql_argv(cluster.topology, database=database)
    return inside_command(cluster, node, *argv, f"--command={query}")


@cached
def parameters(cluster: Cluster, node: str) -> Mapping[str, str]:
    """Return every effective setting of a node, in PostgreSQL's own unit."""
    rows = sql(cluster, node, "SELECT name || '=' || setting FROM pg_settings;")
    if not rows:
        raise nothing_read(node, "pg_settings")
    return {name: value for name, _, value in (row.partition("=") for row in rows)}


def parameters_command(cluster: Cluster, names: Iterable[str]) -> str:
    """Return the command with which an auditor reads these settings on the first node."""
    listed = ", ".join(f"'{name}'" for name in names)
    query = f"SELECT name, setting FROM pg_settings WHERE name IN ({listed})"  # noqa: S608  # ours
    return sql_command(cluster, cluster.pg[0], query)


@cached
def leader(cluster: Cluster) -> str:
    """Return the name of the primary; raise CitadelleError if there is none."""
    found = Patroni(cluster).leader()
    if found is None:
        raise CitadelleError("aucun primaire : voir « invoke status »")
    return found


@cached
def patroni_get(cluster: Cluster, node: str, path: str) -> Any:  # noqa: ANN401  # JSON
    """Return the JSON of a GET to a node's Patroni API; raise CitadelleError if it fails."""
    try:
        return Patroni(cluster).request(node, "GET", path).json()
    except (httpx.HTTPError, ValueError) as error:
        raise CitadelleError(f"{node} : l'API REST ne répond pas ({error})") from error
