"""Compare a sample of masked rows with their originals, to find the real values that remain.

Four things stop the dump: a column whose values are often unchanged, an SQL rule that repeats a
part of a masked value of its row, one that brings masked values from other rows, and one that can
be reversed, such as a hash or a fixed offset.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from backup.mask.derived import Pair, has_fragment, has_one_offset, tells_originals_apart
from backup.mask.text import normalised
from backup.mask.words import SHORT_NUMBER, may_hold_words, readable, with_iso_dates, words_of
from backup.mask.work import Column, Table

ACCEPT = "ou ajoutez « intended: true » à la règle si c'est voulu"
# A shorter value, such as a sex or a year, counts only in a column of this many different values.
MIN_LENGTH, MIN_VARIETY = 5, 20
# Rounding or noise leaves some numbers and dates as they were.
MAX_UNCHANGED_SHARE = 0.25
# Fewer words from other rows may be a coincidence, unless most rows have one.
MIN_BORROWED_WORDS = 3
# This many letters or digits of a masked value are recognised inside another text.
PART_LETTERS, PART_DIGITS = 6, 8
# date_trunc gives such a date, and leaves it unchanged.
FIRST_OF_MONTH = re.compile(r"\d{4}-\d\d-01(?: 00:00:00(?:\+00)?)?")
DATE_WORD = re.compile(r"(?:19|20)\d\d[01]\d[0-3]\d")


class SampledRow(NamedTuple):
    """The text of each column of a row; ``masked`` is empty unless its table is rewritten."""

    original: list[str]
    masked: list[str]
    # The primary key of the person whom the row is about, if that is known.
    person: str = ""

    def result(self, index: int) -> str:
        """Return what the dump will hold in a column."""
        return (self.masked or self.original)[index]


Sample = Callable[[Table], Iterable[SampledRow]]


@dataclass
class Comparison:
    """The tables, and a function that reads the sample of one."""

    tables: Sequence[Table]
    sample: Sample

    def problems(self) -> Iterator[str]:
        """Name each masked column through which real values pass."""
        for table, index, column in self._columns():
            if table.action != "rewrite" or column.rule in ("keep", "empty") or column.intended:
                continue
            sources = self._unchanged(table, index)
            if not sources and _writes_text(column):
                sources = self._repeated(table, index) or self._borrowed(table, index)
            if not sources and column.rule == "sql":
                sources = self._looked_up(table, index) or self._fragments(table, index)
            if sources:
                yield (
                    f"{table.name}.{column.name} laisse passer de vraies valeurs de "
                    f"{counted(sources)}. Changez sa règle, {ACCEPT}."
                )
            else:
                yield from self._reversible(table, index)

    def _reversible(self, table: Table, index: int) -> Iterator[str]:
        """Name each masked column that an SQL rule reads, and to which its results lead back."""
        for source, pairs in self._read_values(table, index):
            if source.kind == "moment" and has_one_offset(pairs):
                fault = f"garde le jour de {source.name}, ou le décale d'autant pour tous"
                advice = "{shift: personne}"
            elif source.identifying and tells_originals_apart(pairs):
                fault = f"est calculée à partir de {source.name}, et peut le faire retrouver"
                advice = "key, label ou une valeur fictive"
            else:
                continue
            yield f"{table.name}.{table.columns[index].name} {fault}. Prenez {advice}, {ACCEPT}."

    def _unchanged(self, table: Table, index: int) -> Counter[str]:
        """Count the rows whose result is a masked value of that row, if many results are.

        A result that other rows get too, from another original, is a constant or a rounding.
        """
        column = table.columns[index]
        is_sql = column.rule == "sql"
        # Only SQL can read the other columns of its row.
        inputs = [n for n, one in _secrets(table) if is_sql or one is column]
        copies: dict[str, Counter[str]] = defaultdict(Counter)
        computed = set()
        for row in self.sample(table):
            if not (result := normalised(row.masked[index])):
                continue
            sources = [n for n in inputs if normalised(row.original[n]) == result]
            if sources and not FIRST_OF_MONTH.fullmatch(row.masked[index]):
                copies[result].update(f"{table.name}.{table.columns[n].name}" for n in sources)
            else:
                computed.add(result)
        constants = _constants(column)
        passed = [one for one in copies if one not in computed and one not in constants]
        has_long_value = is_sql and any(len(one) >= MIN_LENGTH for one in passed)
        results = len(passed) + len(computed)
        are_many = len(passed) >= max(MIN_VARIETY, MAX_UNCHANGED_SHARE * results)
        are_most = has_long_value and len(passed) > len(computed)
        total: Counter[str] = Counter()
        if are_many or are_most:
            for result in passed:
                total.update(copies[result])
        return total

    def _repeated(self, table: Table, index: int) -> Counter[str]:
        """Count the rows whose result holds a part of a masked value of that row."""
        column = table.columns[index]
        constants = _constants(column)
        secrets = _secrets(table)
        sources: Counter[str] = Counter()
        rows, has_hidden_word = 0, False
        for row in self.sample(table):
            if not row.masked[index]:
                continue
            rows += 1
            text = normalised(readable(column, row.masked[index]))
            words = words_of(column, row.masked[index])
            for source_index, source in secrets:
                repeated = {
                    word
                    for word in words_of(source, row.original[source_index])
                    if _appears(word, words, text, constants)
                    and not _is_kept_number(word, table, row)
                }
                if repeated:
                    sources[f"{table.name}.{source.name}"] += 1
                    # A date that is rounded to its year or its month is sometimes the real one.
                    unpublished = repeated - self._published
                    if any(not DATE_WORD.fullmatch(word) for word in unpublished):
                        has_hidden_word = True
        # A rule that draws from a kept list of names draws the real one now and then.
        if has_hidden_word or _is_most(sources, rows):
            return sources
        return Counter()

    def _borrowed(self, table: Table, index: int) -> Counter[str]:
        """Count the rows whose result holds a word that only masked columns have."""
        column = table.columns[index]
        constants = _constants(column)
        sources: Counter[str] = Counter()
        rows, borrowed = 0, set()
        for row in self.sample(table):
            if not row.masked[index]:
                continue
            rows += 1
            found = {
                word
                for word in words_of(column, row.masked[index])
                if word in self._hidden and normalised(word) not in constants
            }
            sources.update({self._hidden[word] for word in found})
            borrowed |= found
        if len(borrowed) >= MIN_BORROWED_WORDS or _is_most(sources, rows):
            return sources
        return Counter()

    def _looked_up(self, table: Table, index: int) -> Counter[str]:
        """Find a masked column of another table that the rule selects as it is, such as a date."""
        column = table.columns[index]
        results = Counter(row.masked[index] for row in self.sample(table) if row.masked[index])
        sources: Counter[str] = Counter()
        for name in column.selected:
            for other, n in self._secrets_by_name.get(name, []):
                found = results.keys() & {row.original[n] for row in self.sample(other)}
                if len(found) >= MIN_VARIETY or any(len(one) >= MIN_LENGTH for one in found):
                    sources[name] = sum(results[one] for one in found)
        return sources

    def _fragments(self, table: Table, index: int) -> Counter[str]:
        """Find a name or a key of which most results have a part, as left() or reverse() gives."""
        constants = _constants(table.columns[index])
        sources: Counter[str] = Counter()
        for source, pairs in self._read_values(table, index):
            if source.identifying:
                rows = sum(has_fragment(original, result, constants) for original, result in pairs)
                if rows > len(pairs) / 2:
                    sources[f"{table.name}.{source.name}"] = rows
        return sources

    def _read_values(self, table: Table, index: int) -> Iterator[tuple[Column, list[Pair]]]:
        """Yield each masked column that a rule reads, with its values and the rule's results."""
        for n, source in _secrets(table):
            if source.name in table.columns[index].reads:
                pairs = ((row.original[n], row.masked[index]) for row in self.sample(table))
                yield (
                    source,
                    [(original, result) for original, result in pairs if original and result],
                )

    @cached_property
    def _secrets_by_name(self) -> dict[str, list[tuple[Table, int]]]:
        """The table and the index of each masked column, by its full name."""
        places = defaultdict(list)
        for table, index, column in self._columns():
            if column.secret:
                places[f"{table.name}.{column.name}"].append((table, index))
        return places

    @cached_property
    def _written(self) -> set[str]:
        """The words that SQL rules write."""
        return {
            word
            for table, index, column in self._columns()
            if _writes_text(column)
            for row in self.sample(table)
            for word in words_of(column, row.masked[index])
        }

    @cached_property
    def _published(self) -> set[str]:
        """The written words that a kept column has too."""
        kept = self._original_words(lambda column: column.rule == "keep")
        return {word for _, words in kept for word in words & self._written}

    @cached_property
    def _hidden(self) -> dict[str, str]:
        """The written words that only masked columns have, each with one of these columns."""
        return {
            word: name
            for name, words in self._original_words(lambda column: column.secret)
            for word in (words & self._written) - self._published
            if not SHORT_NUMBER.fullmatch(word)
        }

    def _original_words(self, wanted: Callable[[Column], bool]) -> Iterator[tuple[str, set[str]]]:
        """Yield the column's name and the words of each sampled value of the wanted columns."""
        for table in self.tables:
            columns = [
                (index, column, f"{table.name}.{column.name}")
                for index, column in enumerate(table.columns)
                if wanted(column) and may_hold_words(column)
            ]
            if not columns:
                continue
            for row in self.sample(table):
                for index, column, name in columns:
                    yield name, words_of(column, row.original[index])

    def _columns(self) -> Iterator[tuple[Table, int, Column]]:
        for table in self.tables:
            for index, column in enumerate(table.columns):
                yield table, index, column


def _secrets(table: Table) -> list[tuple[int, Column]]:
    return [(index, column) for index, column in enumerate(table.columns) if column.secret]


def _writes_text(column: Column) -> bool:
    return column.rule == "sql" and may_hold_words(column)


def _constants(column: Column) -> str:
    """Return the text of a rule: what the operator has typed there is no leak."""
    return normalised(column.expression + with_iso_dates(column.expression))


def _appears(word: str, words: set[str], text: str, constants: str) -> bool:
    """Tell whether a result has this word, or its start or end, other than from the rule itself."""
    if "@" in word:
        return False  # its parts are words too
    if word in words:
        return word not in constants
    length = PART_LETTERS if word.isalpha() else PART_DIGITS
    parts = (word[:length], word[-length:]) if len(word) >= length else ()
    # Padding and rounding give runs of zeros.
    return any(part in text and part not in constants and "0000" not in part for part in parts)


def _is_kept_number(word: str, table: Table, row: SampledRow) -> bool:
    """Tell whether a word is a kept serial of the row, from which a rule may build its values."""
    return word.isdigit() and any(
        column.rule == "keep" and value == word.lstrip("0")
        for column, value in zip(table.columns, row.original, strict=True)
    )


def _is_most(sources: Counter[str], rows: int) -> bool:
    """Tell whether one source accounts for more than half of the rows."""
    return max(sources.values(), default=0) > rows / 2


def is_distinctive(value: str) -> bool:
    """Tell whether a key is unlike a serial number, a date, an amount and an ordinary word."""
    if value.isdigit() and not value.startswith("0"):
        return len(value) >= PART_DIGITS and not DATE_WORD.fullmatch(value)
    return len(value) > MIN_LENGTH and any(letter.isdigit() for letter in value)


def counted(sources: Counter[str]) -> str:
    """Return, in French, each column with its number of rows."""
    return ", ".join(
        f"{name} ({rows} {'lignes' if rows > 1 else 'ligne'})"
        for name, rows in sorted(sources.items())
    )
