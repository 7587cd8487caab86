"""Read and write COPY's text format, and reduce the spellings of a value to one."""

from __future__ import annotations

import re
import unicodedata

NULL = "\\N"
ESCAPED = {
    "\\": r"\\",
    "\b": r"\b",
    "\f": r"\f",
    "\n": r"\n",
    "\r": r"\r",
    "\t": r"\t",
    "\v": r"\v",
}
UNESCAPED = {pair: character for character, pair in ESCAPED.items()}
SPECIAL = re.compile(r"[\\\b\f\n\r\t\v]")
ESCAPE = re.compile(r"\\.")
ACCENTS = re.compile("[\u0300-\u036f]")
PUNCTUATION = re.compile(r"[\W_]+")


def unescaped(field: str) -> str:
    """Return the value of a field that is not NULL."""
    return ESCAPE.sub(lambda found: UNESCAPED[found[0]], field) if "\\" in field else field


def escaped(value: str) -> str:
    """Return the field that holds a value."""
    return SPECIAL.sub(lambda found: ESCAPED[found[0]], value)


def encoded(text: str) -> bytes:
    """Return UTF-8, and any invalid bytes that an SQL_ASCII database gave (PEP 383)."""
    return text.encode("utf-8", "surrogateescape")


def unaccented(text: str) -> str:
    """Return a text without its accents and lower-case ligatures."""
    if text.isascii():
        return text
    letters = ACCENTS.sub("", unicodedata.normalize("NFKD", text))
    return letters.replace("œ", "oe").replace("æ", "ae")


def normalised(text: str) -> str:
    """Return only the letters and digits of a text, in lower case and without accents."""
    text = text.replace(" ", "")
    if text.isascii() and text.isalnum():
        return text.lower()
    return PUNCTUATION.sub("", unaccented(text.casefold()))
