"""The rules of `invoke doctor`: turn the cluster's state and statistics into advice for a DBA."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from rich.markup import escape

from citadelle.base.numbers import quantity
from citadelle.base.progress import console, printable
from citadelle.model.drift import Effect
from citadelle.observe import (
    doctor_bloat,
    doctor_connections,
    doctor_databases,
    doctor_disks,
    doctor_layout,
    doctor_locks,
    doctor_memory,
    doctor_publications,
    doctor_schema,
    doctor_sequences,
    doctor_vacuum,
)
from citadelle.observe.doctor_advice import Advice, Facts, Urgency
from citadelle.observe.snapshot import Status

HEADINGS = {
    Urgency.NOW: "[red]Tout de suite[/]",
    Urgency.SOON: "[yellow]Bientôt[/]",
    Urgency.LATER: "À l'occasion",
}


def advise(status: Status, facts: Facts) -> list[Advice]:
    """Return every piece of advice, most urgent first."""
    found = [Advice(Urgency.NOW, problem) for problem in status.summary()]
    # `status` only counts this drift; here each one gets its own advice.
    rest = replace(status, runtime_drift=[])
    found += [Advice(Urgency.SOON, warning) for warning in rest.warnings()]
    lesser = [{"drift": one} for one in status.runtime_drift if one.effect is not Effect.CLOSES]
    facts = facts | {"drift": [*facts["drift"], *lesser]}
    found += [advice for rule in RULES for advice in rule(facts)]
    found += doctor_layout.unused_second_copy(status)
    found += doctor_layout.single_monitoring_site(status)
    return sorted(found, key=lambda advice: advice.urgency)


def show(found: list[Advice]) -> None:
    """Print the advice grouped by urgency, with control characters in names escaped."""
    for urgency, heading in HEADINGS.items():
        if chosen := [advice for advice in found if advice.urgency == urgency]:
            console.print(f"\n{heading}")
        for advice in chosen:
            show_one(advice)
    looked = f"{quantity(len(RULES), 'règle')} et l'état du cluster regardés"
    console.print(f"\n{quantity(len(found), 'conseil')} ; {looked}.")


def show_one(advice: Advice) -> None:
    """Print one piece of advice."""
    lines = [f"  • {advice.seen}"]
    lines += [f"    {advice.reason}"] if advice.reason else []
    lines += [f"    → {advice.remedy}"] if advice.remedy else []
    # Let the terminal wrap the lines, so that a command can be copied in one piece.
    console.print(escape("\n".join(map(printable, lines))), soft_wrap=True)


RULES: tuple[Callable[[Facts], Iterator[Advice]], ...] = (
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
    doctor_databases.imports,
    doctor_vacuum.transactions,
    doctor_connections.connections,
    doctor_connections.pools,
    doctor_connections.session_shortage,
    doctor_connections.frequent_logins,
    doctor_layout.tunnelled,
    doctor_layout.single_entries,
    doctor_connections.session_needs,
    doctor_connections.serializable,
    doctor_disks.filling_disks,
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
