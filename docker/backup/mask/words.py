"""Split a value into the words and the numbers that may identify someone."""

from __future__ import annotations

import re

from backup.mask.text import normalised, unaccented
from backup.mask.work import Column

EMAIL = re.compile(r"(?<![\w.+-])[\w.+-]+@[\w-]+(?:\.[\w-]+)+")
# A hash or a UUID is one word, since the runs of letters and digits inside it mean nothing.
WORD = re.compile(r"(?=[0-9-]{0,20}[a-f])[0-9a-f][0-9a-f-]{19,}|[^\W\d_]{4,}|\d(?:[ ./-]?\d){5,}")
# A shorter number, such as a date, is often equal in two unrelated rows.
SHORT_NUMBER = re.compile(r"\d{1,8}")
FRENCH_DATE = re.compile(r"\b(\d\d)[/.-](\d\d)[/.-](\d{4})\b")
TIME_OF_DAY = re.compile(r"\d\d:\d\d:\d\d[.\d]*")
JSON_SYNTAX = re.compile(r'"[^"]*"\s*:|\b(?:true|false|null)\b|\\[nrt]')


def may_hold_words(column: Column) -> bool:
    """Tell whether a type can hold a name, or a number as long as a NIR."""
    small = ("boolean", "smallint", "integer", "real", "double precision", "interval")
    return column.kind not in ("moment", "range") and column.base not in small


def with_iso_dates(text: str) -> str:
    """Return a text in which French dates begin with their year."""
    return FRENCH_DATE.sub(r"\3-\2-\1", text)


def readable(column: Column, value: str) -> str:
    """Return the text of a bytea, and the values of a JSON document without their keys."""
    if column.base == "bytea":
        return bytes.fromhex(value.removeprefix("\\x")).decode(errors="replace")
    if column.base in ("json", "jsonb") or value.startswith(("{", "[")):
        return JSON_SYNTAX.sub(",", value.lower())
    return value


def words_of(column: Column, value: str) -> set[str]:
    """Return the e-mail addresses, the words and the long numbers of a value."""
    if column.kind == "integer":
        # The integer part of a rounded amount identifies nobody.
        return set(re.findall(r"(?<![.\d])\d{9,}", value))
    text = with_iso_dates(unaccented(readable(column, value).casefold()))
    words = set(map(normalised, WORD.findall(TIME_OF_DAY.sub(",", text))))
    return words.union(EMAIL.findall(text)) if "@" in text else words
