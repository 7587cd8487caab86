"""Apply the rules that Python computes, to the fields of one column at a time."""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Sequence
from functools import cache, cached_property, lru_cache, partial
from pathlib import Path
from zoneinfo import ZoneInfo

from backup.mask import word_lists
from backup.mask.dates import Dates
from backup.mask.french import FrenchValues, WordList
from backup.mask.keys import Keys
from backup.mask.text import NULL, SPECIAL, escaped, unescaped
from backup.mask.unique import Reservations, UniqueValues
from backup.mask.work import Column

# It takes values that are not NULL, and returns their pseudonyms.
Replace = Callable[[Sequence[str]], list[str]]
COMPUTED_BY_POSTGRESQL = ("keep", "empty", "sql")
# Names repeat, so their short values are remembered.
CACHED_RULES = ("last_name", "first_name", "city", "postal_code")
CACHED_VALUES, CACHED_LENGTH = 2**16, 64
# Splitting an array's text on this leaves its elements at the odd indexes.
ELEMENT = re.compile(r'(?<=[{,])(?!NULL[,}])("(?:[^"\\]|\\.)*"|[^{},"]+)', re.DOTALL)


class Rules:
    """The rules under one key, for a database in ``codec``; ``folder`` takes temporary files."""

    def __init__(self, key: bytes, codec: str, folder: Path) -> None:
        self._key = key
        self._codec = codec
        self._reservations = Reservations(folder / "unique.sqlite")
        self._dates = Dates(key)
        self._cached: Callable[..., str] = lru_cache(CACHED_VALUES)(operator.call)
        self._french_values = cache(self._french)
        self._unique: dict[tuple[str, str], UniqueValues] = {}

    def unique_values(self, column: Column) -> UniqueValues:
        """Return the reserved values of a column's domain, which `replace` uses from then on."""
        name = column.rule, column.domain
        if name not in self._unique:
            self._unique[name] = UniqueValues(
                self._reservations, len(self._unique), self._french(column).draw, column.ignore_case
            )
        return self._unique[name]

    def shift(self, fields: Sequence[str], people: Sequence[str], zone: str | None) -> list[str]:
        """Return dates moved by their person's offset, in the calendar of ``zone`` if given."""
        if zone:
            return [*map(partial(self._dates.shift_local, zone=ZoneInfo(zone)), fields, people)]
        return [*map(self._dates.shift, fields, people)]

    def replace(self, column: Column, fields: Sequence[str]) -> Sequence[str]:
        """Return the new fields of a column, in COPY's text format."""
        if column.rule in COMPUTED_BY_POSTGRESQL:
            return fields
        distinct = list(set(fields) - {NULL})
        values, replace = [*map(unescaped, distinct)], self._function(column)
        new = _replace_elements(replace, values) if column.is_array else replace(values)
        if SPECIAL.search("".join(new)):
            new = [*map(escaped, new)]
        by_field = dict(zip(distinct, new, strict=True))
        return [by_field.get(field, NULL) for field in fields]

    def _function(self, column: Column) -> Replace:
        if column.rule == "key":
            method: Replace = getattr(Keys(self._key, column.domain, self._codec), column.kind)
            return method
        if unique := self._unique.get((column.rule, column.domain)):
            compute = unique.draw
        else:
            compute = self._french_values(column).draw
        if column.rule in CACHED_RULES:
            return partial(self._through_cache, compute)
        return lambda values: [compute(value) for value in values]

    def _through_cache(self, compute: Callable[[str], str], values: Sequence[str]) -> list[str]:
        return [
            self._cached(compute, value) if len(value) <= CACHED_LENGTH else compute(value)
            for value in values
        ]

    def _french(self, column: Column) -> FrenchValues:
        return FrenchValues(
            self._key,
            self._lists,
            column.rule,
            length=column.length,
            styles=column.styles,
            domain=column.domain if column.rule == "label" else "",
        )

    @cached_property
    def _lists(self) -> dict[str, WordList]:
        return {name: WordList(words) for name, words in word_lists.read().items()}


def _replace_elements(replace: Replace, arrays: Sequence[str]) -> list[str]:
    """Replace the elements of arrays, and keep their dimensions and their NULLs."""
    split = [ELEMENT.split(array) for array in arrays]
    new = iter(replace([_unquoted(element) for parts in split for element in parts[1::2]]))
    for parts in split:
        parts[1::2] = [_quoted(next(new)) for _ in parts[1::2]]
    return ["".join(parts) for parts in split]


def _unquoted(element: str) -> str:
    return re.sub(r"\\(.)", r"\1", element[1:-1]) if element.startswith('"') else element


def _quoted(element: str) -> str:
    return '"' + re.sub(r'["\\]', r"\\\g<0>", element) + '"'
