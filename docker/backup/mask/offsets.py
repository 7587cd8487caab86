"""Find the dates of a person that have not moved, or that have moved apart from the others."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import date

from backup.mask.dates import DAY, FIRST_DAY, LAST_DAY, Dates
from backup.mask.leaks import ACCEPT, Sample, SampledRow
from backup.mask.report import Report
from backup.mask.work import Column, Table

# A person, and the number of days by which one of their dates has gone back.
Move = tuple[str, int]


def check(tables: Sequence[Table], sample: Sample, dates: Dates, report: Report) -> None:
    """Report the dates that do not follow their person; only the real ones stop the dump."""
    unmoved, moved, apart = [], 0, []
    for name, column, moves in _dated_columns(tables, sample, report):
        if not any(days for _, days in moves):
            unmoved.append(name)
            continue
        moved += 1
        if not all(_agree(column, days, dates.offset(person).days) for person, days in moves):
            apart.append(name)
    # The samples of two large tables share few persons. So if one column is shifted by its person's
    # primary key, that offset is expected everywhere.
    if apart and len(apart) == moved:
        apart = _apart_from_first_seen(_dated_columns(tables, sample, report))
    if unmoved:
        report.problems.append(
            f"Ces dates d'une personne ne sont pas décalées : {', '.join(unmoved)}. "
            "Une seule vraie date fait retrouver les autres. "
            f"Prenez {{shift: personne}}, {ACCEPT}."
        )
    if apart:
        report.warnings.append(
            f"Ces dates ne reculent pas comme les autres dates de la même personne : "
            f"{', '.join(apart)}. Leur ordre est faussé. Désignez partout la même personne dans "
            f"shift, {ACCEPT}."
        )


def _dated_columns(
    tables: Sequence[Table], sample: Sample, report: Report
) -> Iterator[tuple[str, Column, list[Move]]]:
    """Yield each column that has dates of a person, with its full name and its moves."""
    about_persons = [one for one in tables if one.person and one.action != "empty"]
    for table in report.each("comparaison des dates", about_persons):
        for index, column in enumerate(table.columns):
            if moves := _moves(column, index, sample(table)):
                yield f"{table.name}.{column.name}", column, moves


def _moves(column: Column, index: int, rows: Iterable[SampledRow]) -> list[Move]:
    """Return the moves of a column's sampled dates; none if its rule replaces or rounds them."""
    follows_original = column.rule in ("keep", "shift") or column.name in column.reads
    if column.kind not in ("moment", "range") or column.intended or not follows_original:
        return []
    moves, days_of_month = [], set()
    for row in rows:
        before = _day(row.original[index])
        after = _day(row.result(index))
        if row.person and before and after:
            moves.append((row.person, (before - after).days))
            days_of_month.add(after.day)
    is_rounded = column.rule == "sql" and len(days_of_month) == 1
    return [] if is_rounded else moves


def _day(value: str) -> date | None:
    found = DAY.search(value)
    return date.fromisoformat(found[0]) if found and FIRST_DAY <= found[0] <= LAST_DAY else None


def _agree(column: Column, one: int, other: int) -> bool:
    # A change of summer time may put a local midnight on another day of UTC.
    return abs(one - other) <= (1 if column.base == "timestamp with time zone" else 0)


def _apart_from_first_seen(columns: Iterable[tuple[str, Column, list[Move]]]) -> list[str]:
    """Return the moved columns in which some person has another offset than in an earlier one."""
    first_seen: dict[str, int] = {}
    apart = []
    for name, column, moves in columns:
        if not any(days for _, days in moves):
            continue
        for person, days in moves:
            first_seen.setdefault(person, days)
        if not all(_agree(column, days, first_seen[person]) for person, days in moves):
            apart.append(name)
    return apart
