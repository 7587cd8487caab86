"""Find the columns that joined a key before the mask and no longer do, without a foreign key.

A few values of each column are looked up in every key. Small numbers are found in any serial key,
so they also need a name, a rule or a range of values that suggests a reference.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from backup.mask.leaks import MIN_VARIETY, is_distinctive
from backup.mask.read import Reader
from backup.mask.report import Report
from backup.mask.work import Column, Table

PROBED_VALUES = 100
# A few references may lead nowhere.
JOINED_SHARE = 0.9
KEY_VALUE = re.compile(r"[\w.@/ -]{1,64}", re.ASCII)
KEY_RULES = ("key", "label")


@dataclass(frozen=True, eq=False)
class Sampled:
    """A column, the results of some of its original values, and its largest sampled number."""

    table: Table
    column: Column
    results: dict[str, str]
    largest: int

    @cached_property
    def name(self) -> str:
        """The column's full name."""
        return f"{self.table.name}.{self.column.name}"

    @cached_property
    def distinctive(self) -> bool:
        """Whether its values cannot be those of another column by chance."""
        return all(map(is_distinctive, self.results))


def check(tables: Sequence[Table], reader: Reader, report: Report) -> None:
    """Report each column whose values no longer find their rows, with the key that they had.

    A kept column stops the dump, because it holds the real values of a masked key.
    """
    columns = [one for table in tables for one in _sampled(table, reader) if one.results]
    references = [one for one in columns if not (one.column.has_foreign_key or one.column.intended)]
    lost: dict[Sampled, list[Sampled]] = {}
    still_joined = set()
    for key in (one for one in columns if _is_key(one)):
        candidates = [one for one in references if _may_refer(one, key)]
        values = {value for one in candidates for value in one.results}
        results = reader.look_up(key.table, key.column, values) if values else {}
        for one in candidates:
            found = [value for value in one.results if value in results]
            if len(found) < JOINED_SHARE * len(one.results):
                continue
            if any(one.results[value] != results[value] for value in found):
                lost.setdefault(one, []).append(key)
            elif key.column.is_unique:
                still_joined.add(one)
    for one, keys in lost.items():
        if one not in still_joined:
            nearest = min(keys, key=lambda key: abs(key.largest - one.largest))
            findings = report.problems if one.column.rule == "keep" else report.warnings
            findings.append(_message(one, nearest))


def _is_key(one: Sampled) -> bool:
    """Tell whether a column is a unique key, or a masked identifier that no constraint covers."""
    if one.column.has_foreign_key:
        return False
    return one.column.is_unique or (one.column.identifying and one.distinctive)


def _may_refer(one: Sampled, key: Sampled) -> bool:
    column = one.column
    if one is key or (key.column.rule == "keep" and column.rule not in KEY_RULES):
        return False
    if column.likely_key == key.name:
        return True
    if one.distinctive:
        return key.distinctive and (key.column.is_unique or not column.is_unique)
    if column.likely_key or column.is_unique or len(one.results) < MIN_VARIETY:
        return False
    spans_the_key = one.largest >= JOINED_SHARE * key.largest
    return key.table is not one.table and (spans_the_key or column.rule in KEY_RULES)


def _sampled(table: Table, reader: Reader) -> Iterator[Sampled]:
    rows = [] if table.action == "empty" else list(reader.sample(table))
    for index, column in enumerate(table.columns):
        if column.kind not in ("text", "integer", "uuid") or column.is_array:
            continue
        results = {}
        for row in rows:
            original = row.original[index].rstrip()
            result = row.result(index).rstrip()
            if result and KEY_VALUE.fullmatch(original):
                results[original] = result
        largest = max((int(value) for value in results if value.isdigit()), default=0)
        step = 1 + len(results) // PROBED_VALUES
        yield Sampled(table, column, dict(list(results.items())[::step]), largest)


def _message(one: Sampled, key: Sampled) -> str:
    fault = "n'a pas ses pseudonymes"
    if one.column.rule == "keep":
        fault = "garde ses vraies valeurs"
    advice = "Donnez-leur la même règle"
    if key.column.rule in ("key", "label"):
        advice = f"Écrivez {{{key.column.rule}: {key.name}}}"
    return (
        f"{one.name} se joignait à {key.name}, mais {fault} : leur jointure est faussée. {advice}, "
        "ou ajoutez « intended: true » à la règle si ces colonnes sont sans rapport."
    )
