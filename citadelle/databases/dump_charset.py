"""SQL as Windows leaves it: a byte order mark, UTF-16, CRLF, the console's code page. Pure."""

from __future__ import annotations

import codecs
import io
from collections import Counter
from collections.abc import Iterator
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump_text import ENCODING

MARKS = {codecs.BOM_UTF8: "utf-8-sig", codecs.BOM_UTF16_LE: "utf-16", codecs.BOM_UTF16_BE: "utf-16"}
# In which PowerShell's « > » reads pg_dump's bytes: « é » becomes « ├® ».
CONSOLES = ("cp850", "cp437")
AGAIN = "Refaites le dump par « pg_dump --file », sans « > »."


def marked(file: io.BufferedReader[Any]) -> str:
    """Return the codec that a file's byte order mark names, if it has one."""
    return next((codec for mark, codec in MARKS.items() if file.peek(3).startswith(mark)), "")


def console(file: io.BufferedReader[Any]) -> str:
    """Return the code page in which all of a marked file's UTF-8 was misread, if it was.

    Raises:
        CitadelleError: for what was misread, and cannot be told back for sure.
    """
    pages, letters, utf8 = [*CONSOLES], Counter[bool](), True
    for number, line in enumerate(_text(file)):
        if not number and line.startswith(("PGDMP", "toc.dat")):
            raise CitadelleError(f"PowerShell a abîmé cette archive. {AGAIN}")
        if line.isascii():
            utf8 &= not (found := ENCODING.match(line.encode())) or found[1] == b"UTF8"
            continue
        pages = [page for page in pages if _is_utf8(line, page)]
        letters[True] += sum(map(line.count, "├ÚÞΘΦ\ufffd" if not utf8 else "├"))
        letters[False] += sum(map(line.count, "éèàÉ"))
    if letters and pages:
        return pages[0]
    if letters[True] > letters[False]:
        raise CitadelleError(f"PowerShell a abîmé les accents de ce fichier. {AGAIN}")
    return ""


def _is_utf8(line: str, page: str) -> bool:
    try:
        line.encode(page).decode()
    except UnicodeError:
        return False
    return True


def _text(file: io.BufferedReader[Any]) -> Iterator[str]:
    try:
        with io.TextIOWrapper(file, marked(file), newline="\n") as text:
            yield from text
    except UnicodeError:
        raise CitadelleError(f"Ce fichier est tronqué, ou mêle deux encodages. {AGAIN}") from None


def lines(file: io.BufferedReader[Any], page: str = "") -> Iterator[bytes]:
    """Return a file's lines as pg_dump wrote them; those of a marked file are in UTF-8."""
    codec = marked(file)
    crlf = file.peek(1).decode(codec or "latin1", "ignore").partition("\n")[0].endswith("\r")
    found = _recoded(_text(file), page) if codec else file
    return (line.replace(b"\r\n", b"\n") for line in found) if crlf else found


def _recoded(text: Iterator[str], page: str) -> Iterator[bytes]:
    # Only among settings and comments: elsewhere, it may be a row.
    previous = b""
    for line in text:
        data = line.encode(page or "utf-8")
        if previous.startswith((b"SET ", b"--")) or not previous:
            data = (
                ENCODING.sub(b"SET client_encoding = 'UTF8';", data)
                if ENCODING.match(data)
                else data
            )
        previous = data if data.strip() else previous
        yield data
