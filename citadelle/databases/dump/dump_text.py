"""Split a dump or an SQL script into statements, comments and COPY data, as a stream. Pure."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property

from citadelle.base.errors import CitadelleError

BLOCK = 1 << 18
START, COMPLETE = "-- PostgreSQL database dump", "-- PostgreSQL database dump complete"
TRUNCATED = "Ce fichier est tronqué : {}. Recopiez-le, ou refaites le dump."
END_OF_ROWS = b"\\.\n"
# PostgreSQL manual, 4.1.
OPENING = re.compile(
    rb"""--|/\*|[;'"]|(?<![\w$\x80-\xff])(?:[eE]'|\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$)"""
)
NESTING = re.compile(rb"/\*|\*/")
ESCAPED = re.compile(rb"(?:[^'\\]|\\.|'')*+'", re.DOTALL)
QUOTED = re.compile(
    r"""(?:"[^"]*")+|(?<![\w$])[eE]'(?:[^'\\]|\\.|'')*+'|(?:'[^']*')+"""
    r"|(?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?\1|--[^\n]*|/\*.*?\*/",
    re.DOTALL,
)
# Matches a whole INSERT on one line, which is most of a dump made with --inserts.
PLAIN_INSERT = re.compile(rb"""(INSERT (?:[^'"$;/-]++|'[^'\\]*+'|"[^"]*+"|-(?!-))*+;)(\s*)""")
# These statements may contain semicolons, between parentheses or after BEGIN ATOMIC.
COMPOUND = r"(?i)CREATE\s+(?:OR\s+REPLACE\s+)?(?:RULE|FUNCTION|PROCEDURE)\b"
BACKSLASHES = r"(?i)SET\s+standard_conforming_strings\s*(?:=|TO)\s*'?(\w+)"
ENCODING = re.compile(rb"(?i)SET client_encoding (?:=|TO) '([\w-]+)';")
SINGLE_BYTE = re.compile(r"LATIN(?:[1-9]|10)|WIN(?:866|874|125[0-8])|ISO_8859_[5-8]")
COPY = r"(?i)COPY\b.*\bFROM\s+stdin\b"
# Matches an identifier in Statement.shape.
NAME = r'(?:"_*"|\w+)'


@dataclass(frozen=True)
class Rows:
    """A block of COPY data, without the end-of-data marker that follows the ``last`` one."""

    data: bytes
    last: bool


@dataclass(frozen=True)
class Comment:
    """A line of comment between two statements."""

    text: str


@dataclass(frozen=True)
class Statement:
    """One SQL statement or psql meta-command, and the line of the file where it begins."""

    text: str
    codec: str = "utf-8"
    line: int = 0

    def __post_init__(self) -> None:
        """Refuse a NUL: clients drop what follows it, with the quote that closes a name."""
        if "\0" in self.text:
            raise CitadelleError("Ce fichier n'est pas un pg_dump : son SQL contient un octet nul.")

    @cached_property
    def shape(self) -> str:
        """The text with quoted parts and comments masked, so that none is taken for a keyword."""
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
        return replace(self, text=self.text[:start] + text + self.text[end:])

    @property
    def data(self) -> bytes:
        """The text in the file's encoding."""
        return self.text.encode(self.codec, "surrogateescape")


Item = Statement | Rows | Comment
Items = Generator[Item, None, None]


def _unquoted(word: str) -> str:
    return word[1:-1].replace(word[0] * 2, word[0]) if word[0] in "'\"" else word


def read(chunks: Iterable[bytes], *, script: bool = False) -> Items:
    """Yield the items of a text that arrives in chunks of any size.

    Raises:
        CitadelleError: if the text ends inside a statement or inside COPY data. As in psql, a
            ``script`` may leave out its last semicolon or end-of-data marker.
    """
    return _Reader(chunks, script).items()


def _whole_lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Regroup chunks into large blocks that end with a line."""
    taken: list[bytes] = []
    size = 0
    for chunk in chunks:
        if (size := size + len(chunk)) >= BLOCK and (end := chunk.rfind(b"\n") + 1):
            yield b"".join((*taken, chunk[:end]))
            taken, size = [chunk[end:]], 0
        else:
            taken.append(chunk)
    if rest := b"".join(taken):
        yield rest if rest.endswith(b"\n") else rest + b"\n"


class _Reader:
    def __init__(self, chunks: Iterable[bytes], script: bool) -> None:
        self.blocks, self.script = _whole_lines(chunks), script
        self.block, self.at, self.line = b"", 0, 0
        self.codec, self.backslashes = "utf-8", False

    def items(self) -> Items:
        while line := self._line():
            while line := line.lstrip():
                if line.startswith(b"/*"):
                    line = self._comment_end(line, 0, [])
                elif line.startswith((b"--", b"\\")):
                    text = line.rstrip().decode(self.codec, "surrogateescape")
                    yield (
                        Comment(text) if text[0] == "-" else Statement(text, self.codec, self.line)
                    )
                    break
                else:
                    one, line = self._statement(line)
                    yield one
                    if one.text[:4].upper() == "COPY" and one.match(COPY):
                        yield from self._rows(one)

    def _more(self) -> bool:
        if self.at == len(self.block):
            self.block, self.at = next(self.blocks, b""), 0
        return bool(self.block)

    def _line(self) -> bytes:
        if not self._more():
            return b""
        start, self.at = self.at, self.block.index(b"\n", self.at) + 1
        self.line += 1
        return self.block[start : self.at]

    def _statement(self, line: bytes) -> tuple[Statement, bytes]:
        """Return the statement that a line begins, and what follows it on its last line."""
        first, sql = self.line, b""
        if found := PLAIN_INSERT.fullmatch(line):
            return Statement(found[1].decode(self.codec, "surrogateescape"), self.codec, first), b""
        while True:
            more, line = self._to_semicolon(line, first)
            text = (sql := sql + more).decode(self.codec, "surrogateescape")
            one = Statement(text, self.codec, first)
            if not (line and re.match(COMPOUND, text) and _unfinished(one.shape)):
                break
        if found := ENCODING.fullmatch(sql):
            self.codec = _codec(found[1].decode().upper())
        elif mode := re.match(BACKSLASHES, text):
            self.backslashes = mode[1].lower() in ("off", "false")
        return one, line

    def _to_semicolon(self, line: bytes, first: int) -> tuple[bytes, bytes]:
        taken: list[bytes] = []
        at, quote = 0, b""
        while line:
            if quote == b"/*":
                line, at, quote = self._comment_end(line, at - len(quote), taken), 0, b""
            elif quote and (end := self._quote_end(line, at, quote)):
                at, quote = end, b""
            elif not quote and (found := OPENING.search(line, at)) and found[0] != b"--":
                at, quote = found.end(), found[0]
                if quote == b";":
                    return b"".join((*taken, line[:at])), line[at:]
            else:
                taken.append(line)
                line, at = self._line(), 0
        if quote or not self.script:
            raise CitadelleError(TRUNCATED.format(f"l'ordre de la ligne {first} n'a pas de fin"))
        return b"".join(taken), b""

    def _quote_end(self, line: bytes, at: int, quote: bytes) -> int:
        """Return the position where a quoted text ends, or 0 if it goes on after this line."""
        if quote in (b"e'", b"E'") or (quote == b"'" and self.backslashes):
            return found.end() if (found := ESCAPED.match(line, at)) else 0
        return end + len(quote) if (end := line.find(quote, at)) >= 0 else 0

    def _comment_end(self, line: bytes, at: int, taken: list[bytes]) -> bytes:
        """Move the text up to the end of a block comment to ``taken``; return the line's rest."""
        first, depth = self.line, 0
        while line:
            for found in NESTING.finditer(line, at):
                if not (depth := depth + (1 if found[0] == b"/*" else -1)):
                    taken.append(line[: found.end()])
                    return line[found.end() :]
            taken.append(line)
            line, at = self._line(), 0
        raise CitadelleError(TRUNCATED.format(f"le commentaire de la ligne {first} n'a pas de fin"))

    def _rows(self, copy: Statement) -> Iterator[Rows]:
        while self._more():
            end = _marker(self.block, self.at)
            data, self.at = self.block[self.at : end], end
            self.line += data.count(b"\n")
            yield Rows(data, last := end < len(self.block))
            if last:
                self._line()
                return
        if not self.script:
            raise CitadelleError(
                TRUNCATED.format(f"le COPY de la ligne {copy.line} n'a pas de fin")
            )
        yield Rows(b"", last=True)


def _marker(block: bytes, start: int) -> int:
    """Return the position of the end-of-data marker in whole lines, or else their end."""
    while not block.startswith((END_OF_ROWS, b"\\.\r\n"), start):
        if not (start := block.find(b"\n\\.", start) + 1):
            return len(block)
    return start


def _unfinished(shape: str) -> bool:
    """Tell whether the last semicolon is inside parentheses or inside BEGIN ATOMIC."""
    body = re.split(r"(?i)\bBEGIN\s+ATOMIC\b", shape, maxsplit=1)[1:]
    words = re.findall(r"(?<!\.)(?<!AS )\b(?:CASE|END)\b", "".join(body).upper())
    opened = len(body) + words.count("CASE") - words.count("END")
    return opened > 0 or shape.count("(") > shape.count(")")


def _codec(encoding: str) -> str:
    """Return Python's codec for an encoding; under UTF-8, invalid bytes are kept unchanged."""
    return encoding.replace("WIN", "cp") if SINGLE_BYTE.fullmatch(encoding) else "utf-8"
