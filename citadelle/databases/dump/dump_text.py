"""Split pg_dump's SQL output into statements and COPY data, as a stream. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property

from citadelle.base.errors import CitadelleError

BLOCK = 1 << 18
START, COMPLETE = b"-- PostgreSQL database dump", b"-- PostgreSQL database dump complete"
TRUNCATED = (
    "Ce fichier ne finit pas comme un pg_dump : il est tronqué, ou on l'a prolongé (--script le "
    "joue alors tel quel)."
)
# PostgreSQL manual, 4.1. pg_dump writes no /* comment */ outside of quotes.
OPENING = re.compile(
    rb"""--|[;'"]|(?<![\w$\x80-\xff])(?:[eE]'|\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$)"""
)
ESCAPED = re.compile(rb"(?:[^'\\]|\\.|'')*+'", re.DOTALL)
QUOTED = re.compile(
    r"""(?:"[^"]*")+|(?<![\w$])[eE]'(?:[^'\\]|\\.|'')*+'|(?:'[^']*')+"""
    r"|(?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?\1",
    re.DOTALL,
)
ENCODING = re.compile(rb"SET client_encoding = '(\w+)';")
SINGLE_BYTE = re.compile(r"LATIN(?:[1-9]|10)|WIN(?:866|874|125[0-8])|ISO_8859_[5-8]")
COPY = re.compile(rb"COPY .* FROM stdin;", re.DOTALL)
# Matches an identifier in Statement.shape.
NAME = r'(?:"_*"|\w+)'


@dataclass(frozen=True)
class Rows:
    """A block of COPY data; ``count`` excludes the end-of-data marker."""

    data: bytes
    count: int


@dataclass(frozen=True)
class Statement:
    """SQL up to a semicolon, even one inside a rule or BEGIN ATOMIC; or a psql meta-command."""

    text: str
    codec: str = "utf-8"

    def __post_init__(self) -> None:
        """Refuse a NUL: psql drops the rest of its line, with the quote that closes a name."""
        if "\0" in self.text:
            raise CitadelleError("Ce fichier n'est pas un pg_dump : son SQL contient un octet nul.")

    @cached_property
    def shape(self) -> str:
        """The text with its quoted parts masked by underscores, so none is taken for a keyword."""
        return QUOTED.sub(lambda m: m[0][0] + "_" * (len(m[0]) - 2) + m[0][-1], self.text)

    def match(self, pattern: str) -> re.Match[str] | None:
        """Match a pattern at the start of ``shape``."""
        return re.match(pattern, self.shape, re.DOTALL)

    def part(self, found: re.Match[str], group: int | str = 1) -> str:
        """Return the original, unmasked text of a match group."""
        return self.text[slice(*found.span(group))] if found[group] else ""

    def names(self, found: re.Match[str], group: int | str = 1) -> list[str]:
        """Return the names and strings of a group, without their quotes."""
        words = re.compile(rf"{NAME}|'_*'").finditer(self.shape, *found.span(group))
        return [_unquoted(self.part(word, 0)) for word in words]

    def name(self, found: re.Match[str], group: int | str = 1) -> str:
        """Return the only name of a group."""
        return self.names(found, group)[0]

    def replaced(self, found: re.Match[str], group: int | str, text: str) -> Statement:
        """Return a copy of the statement in which a group's text is replaced."""
        start, end = found.span(group)
        return Statement(self.text[:start] + text + self.text[end:], self.codec)


def _unquoted(word: str) -> str:
    return word[1:-1].replace(word[0] * 2, word[0]) if word[0] in "'\"" else word


def read(
    source: Iterable[bytes], comment: Callable[[Statement], None] = lambda _: None
) -> Iterator[Statement | Rows]:
    """Yield the statements and rows of a dump, and pass its comments to ``comment``.

    Raises:
        CitadelleError: at the end, unless the dump ends with pg_dump's completion comment.
    """
    lines, codec, complete = iter(source), "utf-8", False
    for first in lines:
        line = first
        while line := line.lstrip():
            if line.startswith(b"--"):
                complete |= line.rstrip() == COMPLETE
                comment(Statement(line.rstrip().decode(codec, "surrogateescape"), codec))
                break
            if line.startswith(b"\\"):
                yield Statement(line.rstrip().decode(codec, "surrogateescape"), codec)
                break
            sql, line = _statement(line, lines)
            complete = False
            if found := ENCODING.fullmatch(sql):
                codec = _codec(found[1].decode())
            yield Statement(sql.decode(codec, "surrogateescape"), codec)
            if COPY.fullmatch(sql):
                yield from _rows(lines)
    if not complete:
        raise CitadelleError(TRUNCATED)


def _codec(encoding: str) -> str:
    """Return Python's codec for an encoding; under UTF-8, invalid bytes are kept unchanged."""
    return encoding.replace("WIN", "cp") if SINGLE_BYTE.fullmatch(encoding) else "utf-8"


def _statement(line: bytes, lines: Iterator[bytes]) -> tuple[bytes, bytes]:
    """Return the statement that a line begins, and what follows it on its last line."""
    taken: list[bytes] = []
    at, quote = 0, b""
    while True:
        if quote and (end := _quote_end(line, at, quote)):
            at, quote = end, b""
        elif not quote and (found := OPENING.search(line, at)) and found[0] != b"--":
            at, quote = found.end(), found[0]
            if quote == b";":
                return b"".join((*taken, line[:at])), line[at:]
        else:
            taken.append(line)
            line, at = next(lines, b""), 0
            if not line:
                raise CitadelleError(TRUNCATED)


def _quote_end(line: bytes, at: int, quote: bytes) -> int:
    """Return the position where a quoted text ends, or 0 if it goes on after this line."""
    if quote in (b"e'", b"E'"):
        return found.end() if (found := ESCAPED.match(line, at)) else 0
    return end + len(quote) if (end := line.find(quote, at)) >= 0 else 0


def _rows(lines: Iterator[bytes]) -> Iterator[Rows]:
    taken, size = [], 0
    for line in lines:
        taken.append(line)
        if line in (b"\\.\n", b"\\.\r\n"):
            yield Rows(b"".join(taken), len(taken) - 1)
            return
        if (size := size + len(line)) > BLOCK:
            yield Rows(b"".join(taken), len(taken))
            taken, size = [], 0
    raise CitadelleError(TRUNCATED)
