"""Undo what Windows does to SQL: byte order mark, UTF-16, CRLF and console code page. Pure."""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Iterator
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump.dump_text import ENCODING

BOM_CODECS = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
# The code pages in which PowerShell's ">" may decode pg_dump's output, turning "é" into "├®".
CODE_PAGES = ("cp850", "cp437", "cp1252")
# What é, è, à, ç and their capitals become there, from UTF-8 (True) or from WIN1252 (False).
MISREAD = {True: "├Ã", False: "ÚÞÓþ╔╚ΘΦατ\ufffd"}
HEAD_CHARACTERS = 1000
DUMP_AGAIN = "Refaites le dump par « pg_dump --file », sans « > »."


def bom_codec(file: io.BufferedReader[Any]) -> str:
    """Return the codec that a file's byte order mark names, if it has one."""
    return next((codec for mark, codec in BOM_CODECS.items() if file.peek(3).startswith(mark)), "")


def detect_code_page(file: io.BufferedReader[Any]) -> str:
    """Return the code page in which a file with a BOM had its UTF-8 misread, or "".

    Raises:
        CitadelleError: when the text was misread and cannot be restored with certainty.
    """
    # Scores each code page that fits every line: the Western characters it gives, minus the others.
    pages, damage, utf8 = dict.fromkeys(CODE_PAGES, 0), 0, True
    for number, line in enumerate(_decoded_lines(file)):
        if not number and line.startswith(("PGDMP", "toc.dat")):
            raise CitadelleError(f"PowerShell a abîmé cette archive. {DUMP_AGAIN}")
        if line.isascii():
            utf8 &= not (found := ENCODING.match(line.encode())) or found[1] == b"UTF8"
            continue
        read = {page: _as_utf8(line, page) for page in pages}
        pages = {page: pages[page] + _western_score(text) for page, text in read.items() if text}
        damage += sum(map(line.count, MISREAD[utf8])) - sum(map(line.count, "éèàÉ"))
    if pages and pages[best := max(pages, key=pages.__getitem__)] > 0:
        return best
    if damage > 0 or any(pages.values()):
        raise CitadelleError(f"PowerShell a abîmé les accents de ce fichier. {DUMP_AGAIN}")
    return ""


def _as_utf8(line: str, page: str) -> str:
    try:
        return line.encode(page).decode()
    except UnicodeError:
        return ""


def _western_score(text: str) -> int:
    plain, known = (len(text.encode(codec, "ignore")) for codec in ("ascii", "cp1252"))
    return (known - plain) - (len(text) - known)


def _decoded_lines(file: io.BufferedReader[Any]) -> Iterator[str]:
    try:
        with io.TextIOWrapper(file, bom_codec(file), newline="\n") as text:
            yield from text
    except UnicodeError:
        raise CitadelleError(
            f"Ce fichier est tronqué, ou mêle deux encodages. {DUMP_AGAIN}"
        ) from None


def text_lines(file: io.BufferedReader[Any], page: str = "") -> Iterator[bytes]:
    """Return a file's lines as pg_dump wrote them; a file with a BOM is converted to UTF-8."""
    codec = bom_codec(file)
    # CRLF is converted only in a dump: in a script's literals it may be intended.
    start = file.peek(1).decode(codec or "latin1", "ignore")
    crlf = re.search("-- PostgreSQL database (cluster )?dump\r\n", start[:HEAD_CHARACTERS])
    found = _recoded(_decoded_lines(file), page) if codec else file
    return (line.replace(b"\r\n", b"\n") for line in found) if crlf else found


def _recoded(text: Iterator[str], page: str) -> Iterator[bytes]:
    # The encoding is replaced only among settings and comments: elsewhere the line may be data.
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
