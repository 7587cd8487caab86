"""Find the columns that joined a key before the mask and no longer do, without a foreign key.

A few values of each column are looked up in every key. Small numbers are found in any serial key,
so they also need a name, a rule or a range of values that suggests a reference.
"""

from __future__ import annotations

import itertools
import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from backup.mask.leaks import MIN_VARIETY, SampledRow, is_distinctive
from backup.mask.probes import JOINED_SHARE, Probes
from backup.mask.read import KEY_CHARACTERS, Reader
from backup.mask.report import Report
from backup.mask.work import Column, Table

PROBED_VALUES = 100
KEY_VALUE = re.compile(rf"[\w.@/ -]{{1,{KEY_CHARACTERS}}}", re.ASCII)
KEY_RULES = ("key", "label")


@dataclass(frozen=True, eq=False)
class Sampled:
    """A column, and what its sample shows."""

    # Its position among the sampled columns of all tables.
    number: int
    table: Table
    column: Column
    # The number of its probed values.
    variety: int
    largest: int
    # Its values cannot be those of another column by chance.
    distinctive: bool

    @cached_property
    def name(self) -> str:
        """The column's full name."""
        return f"{self.table.name}.{self.column.name}"


class References:
    """The columns that may refer to a key, and have not yet been found to join a unique one."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._columns: dict[int, Sampled] = {}
        self._by_likely_key: dict[str, list[int]] = defaultdict(list)
        # Columns are indexed apart if they are distinctive, and if they have one of KEY_RULES.
        self._indexes = {
            kind: Probes(reader.folder / f"probes{number}.sqlite")
            for number, kind in enumerate(itertools.product((False, True), repeat=2))
        }
        self.domains: Counter[str] = Counter()

    def add(self, one: Sampled, results: dict[str, str]) -> None:
        """Record a column, with the masked form of its probed values."""
        self._columns[one.number] = one
        self._by_likely_key[one.column.likely_key].append(one.number)
        self._index(one).add(one.number, results, _reach(one))
        self.domains[one.column.domain] += 1

    def remove(self, one: Sampled) -> None:
        """Compare a column with no more keys."""
        del self._columns[one.number]
        self._index(one).remove(one.number)

    def results(self, one: Sampled) -> dict[str, str]:
        """Return the masked form of a column's probed values."""
        return self._index(one).results(one.number)

    def candidates(self, key: Sampled) -> list[Sampled]:
        """Return the columns that may refer to a key, less those that its values rule out."""
        indexes = [
            index
            for (distinctive, has_key_rule), index in self._indexes.items()
            if index.size and (key.distinctive or not distinctive)
            if has_key_rule or key.column.rule != "keep"
        ]
        numbers = set(self._by_likely_key.get(key.name, []))
        if self._reader.counts[key.table.oid] >= sum(index.size for index in indexes):
            # It costs less to look every probed value up than to read so large a key.
            numbers.update(*(index.reaches for index in indexes))
        elif key.column.is_unique:
            numbers |= self._anchored(key, indexes)
        else:
            numbers |= self._disagreeing(key, indexes)
        columns = (self._columns[number] for number in numbers if number in self._columns)
        return [one for one in columns if _may_refer(one, key)]

    def _anchored(self, key: Sampled, indexes: list[Probes]) -> set[int]:
        numbers: set[int] = set()
        for values in self._reader.short_values(key.table, key.column):
            for index in indexes:
                numbers |= index.anchored(values, JOINED_SHARE * key.largest)
        return numbers

    def _disagreeing(self, key: Sampled, indexes: list[Probes]) -> set[int]:
        """Search a key that is not unique, with which an agreement proves nothing."""
        probed: set[str] = set()
        for values in self._reader.short_values(key.table, key.column):
            probed.update(*(index.probed(values) for index in indexes))
        results = self._reader.look_up(key.table, key.column, probed) if probed else {}
        return {number for index in indexes for number in index.disagreeing(results)}

    def _index(self, one: Sampled) -> Probes:
        return self._indexes[one.distinctive, one.column.rule in KEY_RULES]


def check(tables: Sequence[Table], reader: Reader, report: Report) -> None:
    """Report each column whose values no longer find their rows, with the key that they had.

    A kept column stops the dump, because it holds the real values of a masked key.
    """
    references, keys = References(reader), []
    for one, results in _sampled(report.each("recherche des clés", tables), reader):
        if _is_key(one):
            keys.append(one)
        if _is_reference(one):
            references.add(one, results)
    # The keys that most columns follow go first, which spares these columns the other keys.
    keys.sort(key=lambda key: (not key.column.is_unique, -references.domains[key.column.domain]))
    lost: dict[Sampled, list[Sampled]] = defaultdict(list)
    for key in report.each("jointures", keys):
        for one, agrees in _joined(key, references, reader):
            if not agrees:
                lost[one].append(key)
            elif key.column.is_unique:
                references.remove(one)
                lost.pop(one, None)
    for one in sorted(lost, key=lambda one: (min(key.number for key in lost[one]), one.number)):
        nearest = min(lost[one], key=lambda key: (abs(key.largest - one.largest), key.number))
        findings = report.problems if one.column.rule == "keep" else report.warnings
        findings.append(_message(one, nearest))


def _joined(key: Sampled, references: References, reader: Reader) -> Iterator[tuple[Sampled, bool]]:
    """Yield each column that joined a key before the mask, and whether it still does."""
    candidates = references.candidates(key)
    values = {value for one in candidates for value in references.results(one)}
    in_key = reader.look_up(key.table, key.column, values) if values else {}
    for one in candidates:
        results = references.results(one)
        found = [value for value in results if value in in_key]
        if len(found) >= JOINED_SHARE * len(results):
            yield one, all(results[value] == in_key[value] for value in found)


def _is_reference(one: Sampled) -> bool:
    """Tell whether a column may refer to some key that no constraint names."""
    column = one.column
    if column.has_foreign_key or column.intended:
        return False
    return bool(column.likely_key) or one.distinctive or _has_varied_values(one)


def _has_varied_values(one: Sampled) -> bool:
    """Tell whether a column that names no key could refer to a serial one."""
    column = one.column
    return not (column.likely_key or column.is_unique) and one.variety >= MIN_VARIETY


def _reach(one: Sampled) -> float:
    """Return the number with which a column spans a key, unless it names that key."""
    if one.distinctive:
        return math.inf
    if not _has_varied_values(one):
        return -math.inf
    return math.inf if one.column.rule in KEY_RULES else float(one.largest)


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
    if not _has_varied_values(one):
        return False
    spans_the_key = one.largest >= JOINED_SHARE * key.largest
    return key.table is not one.table and (spans_the_key or column.rule in KEY_RULES)


def _sampled(tables: Iterable[Table], reader: Reader) -> Iterator[tuple[Sampled, dict[str, str]]]:
    """Yield each column that may hold keys, with the masked form of some of its values."""
    numbers = itertools.count()
    for table in tables:
        rows = [] if table.action == "empty" else list(reader.sample(table))
        for index, column in enumerate(table.columns):
            if results := _results(column, index, rows):
                largest = max((int(value) for value in results if value.isdigit()), default=0)
                step = 1 + len(results) // PROBED_VALUES
                probed = dict(list(results.items())[::step])
                distinctive = all(map(is_distinctive, probed))
                one = Sampled(next(numbers), table, column, len(probed), largest, distinctive)
                yield one, probed


def _results(column: Column, index: int, rows: Iterable[SampledRow]) -> dict[str, str]:
    if column.kind not in ("text", "integer", "uuid") or column.is_array:
        return {}
    results = {}
    for row in rows:
        original = row.original[index].rstrip()
        result = row.result(index).rstrip()
        if result and KEY_VALUE.fullmatch(original):
            results[original] = result
    return results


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
