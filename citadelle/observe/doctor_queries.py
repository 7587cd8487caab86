"""Add up pg_stat_statements over the nodes, and keep no value in the text of a query."""

from __future__ import annotations

import json
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime

import postgast
from google.protobuf.message import DecodeError
from postgast import pg_query_pb2 as pg

from citadelle.base.errors import CitadelleError
from citadelle.base.redaction import HIDDEN
from citadelle.clients import postgres
from citadelle.databases import every_database
from citadelle.model.topology import Topology
from citadelle.observe.doctor_advice import Row

SHOWN = 20
# A function's statements are counted in the one that calls it. Citadelle's own queries are those of
# the superuser, and those of the database `postgres`. Replicas have the primary's query IDs.
STATISTICS = """
SELECT jsonb_build_object('since', stats_reset, 'rows', (SELECT coalesce(jsonb_agg(q), '[]') FROM (
    SELECT datname AS database, rolname AS role, queryid AS id, calls,
        (total_plan_time + total_exec_time) / 1000 AS seconds
    FROM public.pg_stat_statements(false)
        JOIN pg_database d ON d.oid = dbid JOIN pg_roles r ON r.oid = userid
    WHERE toplevel AND calls > 0 AND NOT rolsuper AND datname <> 'postgres') AS q))
FROM public.pg_stat_statements_info;
"""
TEXTS = """
SELECT coalesce(jsonb_object_agg(queryid, query), '{{}}') FROM public.pg_stat_statements
WHERE queryid IN ({}) AND query IS NOT NULL;
"""
CONSTANTS = (pg.SCONST, pg.USCONST, pg.BCONST, pg.XCONST, pg.ICONST, pg.FCONST)
COMMENTS = (pg.SQL_COMMENT, pg.C_COMMENT)


@dataclass
class Query:
    """What one role's query has cost in one database, on all the nodes that ran it."""

    database: str
    role: str
    id: int
    calls: int = 0
    seconds: float = 0
    nodes: list[str] = field(default_factory=list)
    text: str = HIDDEN


@dataclass
class Ranking:
    """The costliest queries. ``seconds`` covers all the queries, and ``unread`` gives reasons."""

    queries: list[Query] = field(default_factory=list)
    seconds: float = 0
    since: dict[str, datetime] = field(default_factory=dict)
    unread: dict[str, str] = field(default_factory=dict)


def costliest(topology: Topology, nodes: Sequence[str]) -> Ranking:
    """Return the queries that took the most time on these nodes together."""
    ranking = Ranking()
    queries: dict[tuple[str, str, int], Query] = {}
    with ThreadPoolExecutor() as pool:
        answers = {node: pool.submit(_read, topology, node, STATISTICS) for node in nodes}
    for node, answer in answers.items():
        try:
            statistics = answer.result()
        except CitadelleError as error:
            ranking.unread[node] = every_database.reason(error)
            continue
        ranking.since[node] = datetime.fromisoformat(statistics["since"])
        for row in statistics["rows"]:
            key = row["database"], row["role"], row["id"]
            query = queries.setdefault(key, Query(*key))
            query.calls += row["calls"]
            query.seconds += row["seconds"]
            query.nodes.append(node)
    ranking.seconds = sum(query.seconds for query in queries.values())
    ranking.queries = sorted(queries.values(), key=lambda query: -query.seconds)[:SHOWN]
    for node in ranking.since:
        try:
            _add_texts(topology, node, [one for one in ranking.queries if one.nodes[0] == node])
        except CitadelleError as error:
            ranking.unread[node] = every_database.reason(error)
    return ranking


def _read(topology: Topology, node: str, sql: str) -> Row:
    answer: Row = json.loads(postgres.run_sql(topology, node, sql))
    return answer


def _add_texts(topology: Topology, node: str, queries: list[Query]) -> None:
    if queries:
        texts = _read(topology, node, TEXTS.format(", ".join(str(one.id) for one in queries)))
        for query in queries:
            query.text = without_values(texts.get(str(query.id), ""))


def without_values(sql: str) -> str:
    """Return a query on one line, with ``?`` for each constant and without its comments.

    pg_stat_statements keeps the comments. It also keeps the constants of a query whose entry was
    dropped between its parsing and its end, as that of a prepared statement may be.
    """
    try:
        tokens = postgast.scan(sql).tokens
    except (postgast.PgQueryError, DecodeError):
        return HIDDEN
    source, text, end = sql.encode(), "", 0
    for token in tokens:
        if token.token not in COMMENTS:
            text += " " if token.start > end else ""
            text += "?" if token.token in CONSTANTS else source[token.start : token.end].decode()
            end = token.end
    return text.strip() or HIDDEN
