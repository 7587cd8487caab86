"""Search what a mask keeps for the values that it hides elsewhere, and for valid NIRs.

A finding stops the dump, unless its column says `intended`: many names are ordinary words too.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cache, partial
from pathlib import Path

from backup.mask import scratch
from backup.mask.leaks import Sample, counted, is_distinctive
from backup.mask.report import Report
from backup.mask.text import encoded
from backup.mask.words import SHORT_NUMBER, may_hold_words, readable, words_of
from backup.mask.work import Column, Table

# The sex, the year, the month, the department, the town, the rank and the key.
NIR = re.compile(
    r"(?<!\d)[1-478][ .-]?\d\d[ .-]?\d\d[ .-]?(?:\d\d|2[AB])(?:[ .-]?\d{3}){2}[ ./-]?\d\d(?!\d)"
)
# One long number in 97 has a valid key by chance.
MIN_VALID_SHARE = 0.2
TOKEN = re.compile(r"\w+(?:-\w+)*")
SCHEMA = "CREATE TABLE words (word BLOB, holder INTEGER, PRIMARY KEY (word, holder)) WITHOUT ROWID"
FIRST_HOLDER = "SELECT holder FROM words WHERE word = ? ORDER BY holder LIMIT 1"
IS_HELD = "SELECT 1 FROM words WHERE word = ? AND holder = ?"


class MaskedWords:
    """The words of the columns of these ``names``, in a file, since each column adds thousands."""

    def __init__(self, path: Path, names: Iterable[str]) -> None:
        self._file = scratch.create(path, SCHEMA)
        self._names = sorted(set(names))
        self._numbers = {name: number for number, name in enumerate(self._names)}

    def add(self, name: str, words: Iterable[str]) -> None:
        """Record the words of a column."""
        rows = sorted((encoded(word), self._numbers[name]) for word in words)
        self._file.executemany("INSERT OR IGNORE INTO words VALUES (?, ?)", rows)

    def holder(self, word: str, accepted: Collection[str]) -> str:
        """Return the first column that has a word; '' if none has it, or if an accepted one has."""
        data = encoded(word)
        first = self._file.execute(FIRST_HOLDER, (data,)).fetchone()
        if not first:
            return ""
        numbers = (self._numbers[name] for name in accepted if name in self._numbers)
        if any(self._file.execute(IS_HELD, (data, number)).fetchone() for number in numbers):
            return ""
        name: str = self._names[first[0]]
        return name


def check(tables: Sequence[Table], sample: Sample, report: Report, folder: Path) -> None:
    """Report each column whose kept values identify someone."""
    masked = _masked_words(tables, sample, report, folder)
    remaining = [one for one in tables if one.action != "empty"]
    for table in report.each("comparaison des colonnes gardées", remaining):
        for index, column in enumerate(table.columns):
            keeps = column.rule == "keep" or (column.rule == "sql" and column.intended)
            if keeps and may_hold_words(column):
                values = [row.result(index) for row in sample(table)]
                findings = report.warnings if column.intended else report.problems
                findings.extend(_findings(table, column, values, masked))


def _findings(
    table: Table, column: Column, values: list[str], masked: MaskedWords
) -> Iterator[str]:
    name = f"{table.name}.{column.name}"
    advice = "Masquez-la" if column.intended else "Masquez-la, ou écrivez {keep, intended: true}"
    # `intended` accepts the columns that a rule reads, and no others that their values may hold.
    accepted = {name, *column.selected, *(f"{table.name}.{one}" for one in column.reads)}
    sources: Counter[str] = Counter()
    holder = cache(partial(masked.holder, accepted=accepted))
    for value in values:
        sources.update({holder(word) for word in _searched_words(column, value)} - {""})
    if sources:
        kept = "est gardée" if column.rule == "keep" else "est en partie gardée"
        yield f"{name} {kept}, et contient des valeurs masquées dans {counted(sources)}. {advice}."
    if count := _count_nirs(column, values):
        yield f"{name} garde des NIR valides ({count} dans l'échantillon). {advice}."


def _searched_words(column: Column, value: str) -> set[str]:
    words = words_of(column, value) | {*TOKEN.findall(readable(column, value).casefold())}
    if column.rule == "keep" and column.intended:
        # The operator accepts the column's own value, and words that are also names.
        is_one_value = len(value.split()) == 1 and column.kind and not column.is_array
        return set() if is_one_value else {word for word in words if not word.isalpha()}
    return words


def _masked_words(
    tables: Sequence[Table], sample: Sample, report: Report, folder: Path
) -> MaskedWords:
    """Return the masked words that name, reach or identify a person."""
    columns = [
        (f"{table.name}.{column.name}", table, index)
        for table in tables
        for index, column in enumerate(table.columns)
        if column.identifying
    ]
    masked = MaskedWords(folder / "words.sqlite", (name for name, _, _ in columns))
    for name, table, index in report.each("comparaison des colonnes masquées", columns):
        values = {row.original[index] for row in sample(table)}
        column = table.columns[index]
        masked.add(name, {word for value in values for word in _identifying_words(column, value)})
    return masked


def _identifying_words(column: Column, value: str) -> set[str]:
    if not (column.personal and may_hold_words(column)):
        return {value.strip().casefold()} if is_distinctive(value.strip()) else set()
    words = words_of(column, value)
    # The parts of an e-mail address, such as "contact", name nobody.
    emails = {word for word in words if "@" in word}
    return {word for word in emails or words if not SHORT_NUMBER.fullmatch(word)}


def _count_nirs(column: Column, values: list[str]) -> int:
    texts = [readable(column, value).strip().upper() for value in values]
    if column.intended:  # a column of NIRs may be kept on purpose
        texts = [text for text in texts if not NIR.fullmatch(text)]
    candidates = [found for text in texts for found in NIR.findall(text)]
    valid = sum(map(_has_valid_key, candidates))
    return valid if valid >= MIN_VALID_SHARE * len(candidates) else 0


def _has_valid_key(nir: str) -> bool:
    digits = re.sub(r"\W", "", nir).replace("2A", "19").replace("2B", "18")
    return int(digits[-2:]) == 97 - int(digits[:-2]) % 97
