"""Run a query in every database, and name those that cannot be read instead of stopping there."""

from __future__ import annotations

import json
import re
import secrets
import shlex
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field

from psycopg.conninfo import make_conninfo

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import postgres
from citadelle.model.parsing.quoting import literal
from citadelle.model.topology import Topology

# Runs SQL as the superuser in a database, and returns its rows.
RunSql = Callable[[str, str], str]

INVALID, CLOSED = "un DROP DATABASE a été interrompu", "ALLOW_CONNECTIONS false"
# Maps each database to the reason why nobody can connect to it, if there is one.
LIST = f"""
SELECT json_object_agg(datname, CASE WHEN datconnlimit = -2 THEN '{INVALID}'
  WHEN NOT datallowconn THEN '{CLOSED}' ELSE '' END ORDER BY datname)
FROM pg_database WHERE datname <> 'template0' OR datallowconn;
"""  # noqa: S608  # constants
# The timeout is an option of the connection, because a locked catalog blocks the login itself.
OPTIONS = f"{postgres.SUPERUSER_OPTIONS} -clock_timeout=2s"
# This fails if a catalog is locked, for which later work without a timeout would wait.
PROBE = r"""
BEGIN;
SELECT format('LOCK %s IN ACCESS SHARE MODE', string_agg(oid::regclass::text, ', ')) FROM pg_class
WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND NOT relisshared
  AND relname <> 'pg_largeobject' \gexec
COMMIT;
"""


@dataclass(frozen=True)
class Unread:
    """A database that could not be read: INVALID, CLOSED, or PostgreSQL's error is the reason."""

    name: str
    reason: str

    @property
    def has_data(self) -> bool:
        """Whether the database may serve again, so that a check cannot pass without it."""
        return self.reason != INVALID

    def __str__(self) -> str:
        advice = "voyez « invoke doctor »"
        if not self.has_data:
            advice = f"« invoke db.drop {shlex.quote(self.name)} » finit de la supprimer"
        return printable(f"La base « {self.name} » n'a pas été lue ({self.reason}) : {advice}.")


@dataclass(frozen=True)
class Answers:
    """The output of a query by database, and the databases that gave none."""

    outputs: dict[str, str] = field(default_factory=dict)
    unread: list[Unread] = field(default_factory=list)


def on_node(topology: Topology, node: str, seconds: float = 60) -> RunSql:
    """Return a function that runs SQL on a node."""
    return lambda sql, name: postgres.run_sql(topology, node, sql, database=name, seconds=seconds)


def read(run: RunSql, query: str = PROBE, only: Collection[str] | None = None) -> Answers:
    """Run a query that changes nothing in all the databases, or in those of ``only`` that exist.

    Raises:
        CitadelleError: if the server itself does not answer.
    """
    if only is not None and not only:
        return Answers()
    listed = json.loads(run(LIST, "postgres"))
    names = [name for name in listed if only is None or name in only]
    unread = [Unread(name, listed[name]) for name in names if listed[name]]
    names = [name for name in names if not listed[name]]
    try:
        return Answers(_with_one_psql(run, query, names), unread)
    except CitadelleError:
        outputs: dict[str, str] = {}
    for name in names:
        try:
            outputs |= _with_one_psql(run, query, [name])
        except CitadelleError as error:
            if name in json.loads(run(LIST, "postgres")):  # or it has just been dropped
                unread.append(Unread(name, reason(error)))
    return Answers(outputs, unread)


def reason(error: CitadelleError) -> str:
    """Return PostgreSQL's own message in an error, or else its first line."""
    found = re.search(r"(?:ERROR|FATAL): +(.*)", str(error))
    return found[1] if found else str(error).partition("\n")[0]


def _with_one_psql(run: RunSql, query: str, names: Sequence[str]) -> dict[str, str]:
    separator = secrets.token_hex(16)
    # The variables are all set in `postgres`: another database's encoding may lack a character.
    variables = visits = ""
    for number, name in enumerate(names):
        target = make_conninfo(dbname=name, client_encoding="UTF8", options=OPTIONS)
        variables += f"SELECT {literal(target)} AS base{number} \\gset\n"
        visits += f'\\connect -reuse-previous=on :"base{number}"\n{query};\n\\echo {separator}\n'
    outputs = run(variables + visits, "postgres").split(f"{separator}\n")
    return dict(zip(names, outputs[:-1], strict=True))
