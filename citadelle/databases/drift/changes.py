"""Compare the catalog with what was declared, and undo the differences."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import run_sql
from citadelle.databases import every_database, state
from citadelle.databases.drift import internal, live
from citadelle.databases.drift.describe import DEFINITION, REAPPLY, describe
from citadelle.databases.drift.expected import Expected
from citadelle.databases.drift.live import YES, Fact, Live, Topic
from citadelle.databases.state import DATABASE, Key, Spec, State
from citadelle.deploy import render
from citadelle.model.drift import Drift, Effect, Repair
from citadelle.model.topology import Topology

APPLIED_SCHEMA = r"""
SELECT 'SELECT digest FROM citadelle.schema_version'
WHERE to_regclass('citadelle.schema_version') IS NOT NULL \gexec
"""
# Prints three sections, with an empty line between them.
QUERY = f"{APPLIED_SCHEMA}\n\\echo\n{live.QUERY}\n\\echo\n{state.QUERY}"
TRIGGER = (
    "SELECT count(*) FROM pg_event_trigger WHERE (evtname, evtenabled) = ('citadelle_audit', 'O')"
)
# A repair must commit even if the drift has made sessions read-only or stopped the standbys.
SESSION = "SET default_transaction_read_only = off; SET synchronous_commit = local;\n"
# Undoing one drift may reveal another: a new owner takes the former one's privileges with it.
PASSES = 4


def read(topology: Topology, leader: str) -> list[Drift]:
    """Return the drift in the primary's catalog; raise CitadelleError if it does not answer."""
    return of(topology, leader, parse(run_sql(topology, leader, QUERY)))


def of(
    topology: Topology,
    leader: str,
    reading: tuple[str, Live, State],
    wanted: Mapping[Key, Spec] | None = None,
) -> list[Drift]:
    """Return the drift that a result of :func:`parse` shows."""
    digest, catalog, found = reading
    catalog, unknown = _with_triggers(topology, leader, catalog, found)
    changed = compare(topology, catalog, found, wanted) + unknown
    # Until `up` applies this version's schema.sql, the cluster's objects are expected to differ.
    current = digest == internal.schema_digest(topology.settings)
    return [one for one in changed if current or one.repair is not Repair.UP]


def parse(output: str) -> tuple[str, Live, State]:
    """Return the digest of the applied schema.sql, the catalog and the state from :data:`QUERY`."""
    digest, catalog, rest = re.split(r"(?m)^\n", output, maxsplit=2)
    return digest.strip(), Live.parse(catalog), State.parse(rest)


def _with_triggers(
    topology: Topology, leader: str, catalog: Live, found: State
) -> tuple[Live, list[Drift]]:
    """Add whether the audit trigger is active, in each database that has audited tables.

    Also return a line for each open database that does not say; a closed one has its own drift.
    """
    traced = [n for (kind, n), one in found.applied.items() if kind == DATABASE and "trace" in one]
    names = [name for name in traced if found.databases.get(name, {}).get("open")]
    counts = every_database.read(every_database.on_node(topology, leader), TRIGGER, names)
    inactive = {name for name, count in counts.outputs.items() if not int(count)}
    active = {Fact(Topic.TRIGGER, place=name): YES for name in traced if name not in inactive}
    attribute = "déclencheur de la trace actif"
    unknown = [
        Drift(
            "database",
            one.name,
            attribute,
            f"inconnu ({one.reason})",
            YES,
            Effect.NONE,
            Repair.MANUAL,
            "voyez « invoke doctor »",
        )
        for one in counts.unread
    ]
    return replace(catalog, facts=catalog.facts | active), unknown


def compare(
    topology: Topology, catalog: Live, found: State, wanted: Mapping[Key, Spec] | None = None
) -> list[Drift]:
    """Return the drift, in the order in which it is undone; ``wanted`` are the declared specs."""
    s = topology.settings
    if not found.applied:  # nothing was applied yet
        return []
    # A database that has vanished is reported by itself.
    applied, declared = (
        {key: one for key, one in specs.items() if key[0] != DATABASE or key[1] in found.databases}
        for specs in (found.applied, wanted or state.wanted(topology, found))
    )
    expected = Expected(s, applied, catalog)
    changed = {*expected.differences()}
    if changed and not declared.items() <= applied.items():
        # What is no longer declared stays as it was applied, until `up` closes it.
        changed &= {*Expected(s, applied | declared, catalog).differences()}
    ordered = sorted(changed, key=lambda fact: ([*Topic].index(fact.topic), fact))
    return [describe(fact, expected) for fact in ordered]


def undo(topology: Topology, leader: str, repairs: Collection[Repair]) -> list[Drift]:
    """Undo the drift of these kinds of repair, and return it.

    Raises:
        CitadelleError: if PostgreSQL refuses a statement, or still shows some of that drift.
    """
    done: list[Drift] = []
    for _ in range(PASSES):
        left = [one for one in read(topology, leader) if one.repair in repairs]
        # The audit trigger only comes back when the database's declaration is applied again.
        if not (left := [one for one in left if not (one in done and REAPPLY in one.undo)]):
            return done
        run_sql(topology, leader, f"{SESSION}BEGIN;\n{_undo_sql(topology, left)}\nCOMMIT;")
        done += [one for one in left if one not in done]
    lines = "\n  ".join(map(str, left))
    raise CitadelleError(f"Ces écarts reviennent, ou résistent (« invoke plan ») :\n  {lines}")


def _undo_sql(topology: Topology, found: list[Drift]) -> str:
    definitions = [one for one in found if one.attribute == DEFINITION]
    sql = [one.undo for one in definitions]
    if definitions:
        s = topology.settings
        sql.append(render.template(internal.SCHEMA, s=s, digest=internal.schema_digest(s)))
    return "\n".join([*sql, *(one.undo for one in found if one not in definitions)])
