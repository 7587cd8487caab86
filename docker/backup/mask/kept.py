"""Search what a mask keeps for the values that it hides elsewhere, and for valid NIRs.

A finding stops the dump, unless its column says `intended`: many names are ordinary words too.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

from backup.mask.leaks import SampledRow, counted, is_distinctive
from backup.mask.report import Report
from backup.mask.words import SHORT_NUMBER, may_hold_words, readable, words_of
from backup.mask.work import Column, Table

Sample = Callable[[Table], Iterable[SampledRow]]
# The sex, the year, the month, the department, the town, the rank and the key.
NIR = re.compile(
    r"(?<!\d)[1-478][ .-]?\d\d[ .-]?\d\d[ .-]?(?:\d\d|2[AB])(?:[ .-]?\d{3}){2}[ ./-]?\d\d(?!\d)"
)
# One long number in 97 has a valid key by chance.
MIN_VALID_SHARE = 0.2
TOKEN = re.compile(r"\w+(?:-\w+)*")


def check(tables: Sequence[Table], sample: Sample, report: Report) -> None:
    """Report each column whose kept values identify someone."""
    masked = _masked_words(tables, sample)
    for table in (one for one in tables if one.action != "empty"):
        for index, column in enumerate(table.columns):
            keeps = column.rule == "keep" or (column.rule == "sql" and column.intended)
            if keeps and may_hold_words(column):
                values = [row.result(index) for row in sample(table)]
                findings = report.warnings if column.intended else report.problems
                findings.extend(_findings(table, column, values, masked))


def _findings(
    table: Table, column: Column, values: list[str], masked: dict[str, set[str]]
) -> Iterator[str]:
    name = f"{table.name}.{column.name}"
    advice = "Masquez-la" if column.intended else "Masquez-la, ou écrivez {keep, intended: true}"
    # `intended` accepts the columns that a rule reads, and no others that their values may hold.
    accepted = {name, *column.selected, *(f"{table.name}.{one}" for one in column.reads)}
    sources: Counter[str] = Counter()
    for value in values:
        found = [masked[word] for word in _searched_words(column, value) if word in masked]
        sources.update({min(holders) for holders in found if not holders & accepted})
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


def _masked_words(tables: Sequence[Table], sample: Sample) -> dict[str, set[str]]:
    """Return the masked words that name, reach or identify a person, each with its columns."""
    columns_by_word: dict[str, set[str]] = {}
    for table in tables:
        for index, column in enumerate(table.columns):
            if not column.identifying:
                continue
            name = f"{table.name}.{column.name}"
            for row in sample(table):
                for word in _identifying_words(column, row.original[index]):
                    columns_by_word.setdefault(word, set()).add(name)
    return columns_by_word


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
