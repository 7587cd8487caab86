"""The rules of `invoke doctor`: turn the cluster's state and statistics into advice for a DBA."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from rich.markup import escape

from citadelle.base.numbers import quantity
from citadelle.base.progress import console, printable
from citadelle.model.drift import Effect
from citadelle.model.finding import Code, Finding
from citadelle.observe import (
    doctor_bloat,
    doctor_connections,
    doctor_databases,
    doctor_layout,
    doctor_locks,
    doctor_memory,
    doctor_publications,
    doctor_schema,
    doctor_sequences,
    doctor_vacuum,
)
from citadelle.observe.doctor_advice import Facts
from citadelle.observe.snapshot import Status

HEADINGS = {"now": "[red]Tout de suite[/]", "soon": "[yellow]Bientôt[/]", "later": "À l'occasion"}


def advise(status: Status, facts: Facts) -> list[Finding]:
    """Return the findings of `status` and those of the rules, the worst first."""
    # `status` only counts this drift; here each one gets its own finding.
    found = [one for one in status.report() if one.code is not Code.DRIFT_COUNT]
    lesser = [{"drift": one} for one in status.runtime_drift if one.effect is not Effect.CLOSES]
    facts = facts | {"drift": [*facts["drift"], *lesser]}
    found += [finding for rule in RULES for finding in rule(facts)]
    found += doctor_layout.unused_second_copy(status)
    found += doctor_layout.single_monitoring_site(status)
    return sorted(found, key=lambda finding: finding.severity)


def show(found: list[Finding]) -> None:
    """Print the findings grouped by urgency, with control characters in names escaped."""
    for urgency, heading in HEADINGS.items():
        if chosen := [finding for finding in found if finding.severity.urgency == urgency]:
            console.print(f"\n{heading}")
        for finding in chosen:
            show_one(finding)
    looked = f"{quantity(len(RULES), 'règle')} et l'état du cluster regardés"
    console.print(f"\n{quantity(len(found), 'conseil')} ; {looked}.")


def show_one(finding: Finding) -> None:
    """Print one finding."""
    lines = [f"  • {finding.text}"]
    lines += [f"    {finding.reason}"] if finding.reason else []
    lines += [f"    → {finding.remedy}"] if finding.remedy else []
    # Let the terminal wrap the lines, so that a command can be copied in one piece.
    console.print(escape("\n".join(map(printable, lines))), soft_wrap=True)


def as_json(finding: Finding) -> dict[str, str]:
    """Return the stable interface documented in docs/scripts.md."""
    return {
        "urgency": finding.severity.urgency,
        "seen": finding.text,
        "reason": finding.reason,
        "remedy": finding.remedy,
    }


RULES: tuple[Callable[[Facts], Iterator[Finding]], ...] = (
    doctor_databases.lost,
    doctor_databases.drift,
    doctor_databases.stopped_archiving,
    doctor_locks.blockers,
    doctor_connections.idle_transactions,
    doctor_sequences.late_sequences,
    doctor_publications.replica_identities,
    doctor_vacuum.prepared,
    doctor_vacuum.notifications,
    doctor_databases.unexamined,
    doctor_databases.half_dropped,
    doctor_databases.undeclared,
    doctor_databases.put_aside,
    doctor_vacuum.wraparound,
    doctor_vacuum.slots,
    doctor_vacuum.feedback,
    doctor_vacuum.transactions,
    doctor_connections.connections,
    doctor_connections.pools,
    doctor_connections.session_shortage,
    doctor_connections.frequent_logins,
    doctor_layout.tunnelled,
    doctor_layout.single_entries,
    doctor_connections.session_needs,
    doctor_connections.serializable,
    doctor_vacuum.tables,
    doctor_bloat.bloat,
    doctor_schema.indexes,
    doctor_schema.partitioned_indexes,
    doctor_schema.detachments,
    doctor_schema.extensions,
    doctor_sequences.exhausted_sequences,
    doctor_sequences.unchecked_sequences,
    doctor_memory.temporary_files,
    doctor_memory.cache_hit_ratio,
)
