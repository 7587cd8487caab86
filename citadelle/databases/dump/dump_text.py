"""Split a dump or an SQL script into statements, comments and COPY data, as a stream. Pure."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump.statement import Statement

BLOCK = 1 << 18
START, COMPLETE = "-- PostgreSQL database dump", "-- PostgreSQL database dump complete"
TRUNCATED = (
    "Ce fichier est tronqué : {}. Recopiez-le, ou refaites le dump. Si vous savez qu'il est "
    "entier, ajoutez-y ce qui manque."
)
END_OF_ROWS = b"\\.\n"
QUIT = ("\\q", "\\quit")
# These find where a statement ends, without reading the rows that follow (PostgreSQL manual, 4.1).
OPENING = re.compile(
    rb"""--|/\*|[;'"]|(?<![\w$\x80-\xff])(?:[eE]'|\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$)"""
)
NESTING = re.compile(rb"/\*|\*/")
ESCAPED = re.compile(rb"(?:[^'\\]++|\\.|'')*+'", re.DOTALL)
BLANKS = re.compile(rb"\s*")
REST_OF_LINE = re.compile(rb"[^\r\n]*")
# Matches at once most statements of a dump made with --inserts.
PLAIN_INSERT = re.compile(rb"""INSERT (?:[^'"$;/-]++|'[^'\\]*+'|"[^"]*+"|-(?!-))*+;""")
SINGLE_BYTE = re.compile(r"LATIN(?:[1-9]|10)|WIN(?:866|874|125[0-8])|ISO_8859_[5-8]")


@dataclass(frozen=True)
class Rows:
    """A block of COPY data, without the end-of-data marker that follows the ``last`` one."""

    data: bytes
    last: bool

    @cached_property
    def lines(self) -> int:
        """The number of lines, which in the text format is that of the rows."""
        return self.data.count(b"\n")


@dataclass(frozen=True)
class Comment:
    """A line of comment between two statements."""

    text: str


class MissingSemicolonError(CitadelleError):
    """The text ends without the semicolon of its last statement, as a script may."""


Item = Statement | Rows | Comment
Items = Generator[Item, None, None]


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
        size += len(chunk)
        if size >= BLOCK and b"\n" in chunk:
            end = chunk.rfind(b"\n") + 1
            yield b"".join((*taken, chunk[:end]))
            taken, size = [chunk[end:]], 0
        else:
            taken.append(chunk)
    if rest := b"".join(taken):
        yield rest if rest.endswith(b"\n") else rest + b"\n"


class _Reader:
    """The item being read is ``taken``, then ``block[start:at]``; it begins on ``line``."""

    def __init__(self, chunks: Iterable[bytes], script: bool) -> None:
        self.blocks, self.script = _whole_lines(chunks), script
        self.taken: list[bytes] = []
        self.block, self.start, self.at, self.line = b"", 0, 0, 1
        self.codec, self.backslashes = "utf-8", False

    def items(self) -> Items:
        while self._more():
            if self._skip(BLANKS):
                self._cut()
            elif self.block.startswith(b"/*", self.at):
                self.at += len(b"/*")
                self._skip_quoted(b"/*")
                self._cut()
            elif self.block.startswith(b"--", self.at):
                self._skip(REST_OF_LINE)
                yield Comment(self._cut().rstrip().decode(self.codec, "surrogateescape"))
            else:
                meta = self.block.startswith(b"\\", self.at)
                one = self._meta_command() if meta else self._statement()
                if one.text in QUIT:
                    return
                yield one
                if one.takes_rows:
                    yield from self._rows(one)

    def _more(self) -> bool:
        """Tell whether some text remains, reading the next block if needed."""
        if self.at == len(self.block):
            if self.start < self.at:
                self.taken.append(self.block[self.start :])
            self.block, self.start, self.at = next(self.blocks, b""), 0, 0
        return bool(self.block)

    def _skip(self, pattern: re.Pattern[bytes]) -> bool:
        """Move past what a pattern matches here, and tell whether it matched some text."""
        before = self.at
        if match := pattern.match(self.block, before):
            self.at = match.end()
        return self.at > before

    def _cut(self) -> bytes:
        """Return the item that ends here."""
        data, self.start = b"".join((*self.taken, self.block[self.start : self.at])), self.at
        self.taken.clear()
        self.line += data.count(b"\n")
        return data

    def _meta_command(self) -> Statement:
        r"""Return a command of psql; a \copy whose rows follow it is the same as a COPY."""
        self._skip(REST_OF_LINE)
        text = self._cut().rstrip().decode(self.codec, "surrogateescape")
        copy = Statement(f"{text[1:].rstrip(';')};", self.codec, self.line)
        return copy if copy.takes_rows else replace(copy, text=text)

    def _statement(self) -> Statement:
        if not self._skip(PLAIN_INSERT):
            self._skip_statement()
        one = self._so_far()
        self._cut()
        if one.text[:3].upper() == "SET":
            name, values = one.setting
            if name == "client_encoding" and values:
                self.codec = codec_of(values[0].upper())
            elif name == "standard_conforming_strings":
                self.backslashes = "".join(values).lower() in ("off", "false")
        return one

    def _so_far(self) -> Statement:
        sql = b"".join((*self.taken, self.block[self.start : self.at]))
        text = sql.decode(self.codec, "surrogateescape")
        return Statement(text, self.codec, self.line, self.backslashes)

    def _skip_statement(self) -> None:
        creation = self.block[self.at : self.at + len(b"CREATE")].upper() == b"CREATE"
        while self._more():
            found = OPENING.search(self.block, self.at)
            self.at = found.end() if found else len(self.block)
            if not found:
                continue
            if found[0] == b"--":
                self._skip(REST_OF_LINE)
            elif found[0] != b";":
                self._skip_quoted(found[0])
            elif not (creation and _unfinished(self._so_far())):
                return
        if not self.script:
            cause = f"il manque un « ; » à l'ordre de la ligne {self.line}"
            raise MissingSemicolonError(TRUNCATED.format(cause))

    def _skip_quoted(self, opening: bytes) -> None:
        """Move past the end of the block comment, string or quoted name that has just begun."""
        depth = 1
        while self._more():
            if opening == b"/*":
                for found in NESTING.finditer(self.block, self.at):
                    if not (depth := depth + (1 if found[0] == b"/*" else -1)):
                        self.at = found.end()
                        return
            elif opening in (b"e'", b"E'") or (opening == b"'" and self.backslashes):
                if self._skip(ESCAPED):
                    return
            elif (end := self.block.find(opening, self.at)) >= 0:
                self.at = end + len(opening)
                return
            self.at = len(self.block)
        mark = opening.decode(errors="replace")
        raise self._truncated(f"à partir de la ligne {self.line}, un « {mark} » n'est pas refermé")

    def _rows(self, copy: Statement) -> Iterator[Rows]:
        rest = self._cut_line()
        while self._more():
            end = _marker(self.block, self.at)
            rows = Rows(self.block[self.at : end], end < len(self.block))
            self.start, self.at, self.line = end, end, self.line + rows.lines
            yield rows
            if rows.last:
                self._cut_line()
                break
        else:
            if not self.script:
                raise self._truncated(f"il manque « \\. » au COPY de la ligne {copy.line}")
            yield Rows(b"", last=True)
        if rest.strip():  # as in psql, what follows a COPY on its line comes after its rows
            self.block, self.start, self.at = rest + self.block[self.at :], 0, 0
            self.line -= 1

    def _cut_line(self) -> bytes:
        self.at = self.block.find(b"\n", self.at) + 1
        return self._cut()

    @staticmethod
    def _truncated(why: str) -> CitadelleError:
        return CitadelleError(TRUNCATED.format(why))


def _marker(block: bytes, start: int) -> int:
    """Return the position of the end-of-data marker in whole lines, or else their end."""
    while not block.startswith((END_OF_ROWS, b"\\.\r\n"), start):
        if not (start := block.find(b"\n\\.", start) + 1):
            return len(block)
    return start


def _unfinished(one: Statement) -> bool:
    """Tell whether the last semicolon is inside the actions of a rule, or a BEGIN ATOMIC body."""
    lowered = one.text.lower()
    words = (
        [token.word for token in one.tokens()] if "rule" in lowered or "atomic" in lowered else []
    )
    # The END of a body follows a semicolon, unlike that of a CASE.
    ended = words[-3:] in ([";", "end", ";"], ["atomic", "end", ";"])
    routine = {"function", "procedure"} & {*words[:4]}
    body = routine and ("begin", "atomic") in pairwise(words) and not ended
    return bool(body) or words.count("(") > words.count(")")


def codec_of(encoding: str) -> str:
    """Return Python's codec for an encoding; under UTF-8, invalid bytes are kept unchanged."""
    return encoding.replace("WIN", "cp") if SINGLE_BYTE.fullmatch(encoding) else "utf-8"
