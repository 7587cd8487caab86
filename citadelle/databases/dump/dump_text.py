"""Split a dump or an SQL script into statements, comments and COPY data, as a stream. Pure."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property

from citadelle.base.errors import CitadelleError

BLOCK = 1 << 18
START, COMPLETE = "-- PostgreSQL database dump", "-- PostgreSQL database dump complete"
TRUNCATED = (
    "Ce fichier est tronqué : {}. Recopiez-le, ou refaites le dump. Si vous savez qu'il est "
    "entier, ajoutez-y ce qui manque."
)
END_OF_ROWS = b"\\.\n"
# PostgreSQL manual, 4.1.
OPENING = re.compile(
    rb"""--|/\*|[;'"]|(?<![\w$\x80-\xff])(?:[eE]'|\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$)"""
)
NESTING = re.compile(rb"/\*|\*/")
ESCAPED = re.compile(rb"(?:[^'\\]++|\\.|'')*+'", re.DOTALL)
BLANKS, REST_OF_LINE = re.compile(rb"\s*"), re.compile(rb"[^\r\n]*")
QUOTED = re.compile(
    r"""(?:"[^"]*")+|(?<![\w$])[eE]'(?:[^'\\]|\\.|'')*+'|(?:'[^']*')+"""
    r"|(?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?\1|--[^\r\n]*|/\*.*?\*/",
    re.DOTALL,
)
# Matches at once most statements of a dump made with --inserts.
PLAIN_INSERT = re.compile(rb"""INSERT (?:[^'"$;/-]++|'[^'\\]*+'|"[^"]*+"|-(?!-))*+;""")
# These statements may contain semicolons, between parentheses or after BEGIN ATOMIC.
COMPOUND = re.compile(rb"(?i)CREATE\s+(?:OR\s+REPLACE\s+)?(?:RULE|FUNCTION|PROCEDURE)\b")
BACKSLASHES = re.compile(r"(?i)SET\s+standard_conforming_strings\s*(?:=|TO)\s*'?(\w+)")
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

    @cached_property
    def lines(self) -> int:
        """The number of lines, which in the text format is that of the rows."""
        return self.data.count(b"\n")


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
        return QUOTED.sub(_masked, self.text)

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


class MissingSemicolonError(CitadelleError):
    """The text ends without the semicolon of its last statement, as a script may."""


Item = Statement | Rows | Comment
Items = Generator[Item, None, None]


def _masked(found: re.Match[str]) -> str:
    text = found[0]
    return "-" * len(text) if text[0] in "-/" else text[0] + "_" * (len(text) - 2) + text[-1]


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
                yield (one := self._meta_command() if meta else self._statement())
                if one.text[:4].upper() == "COPY" and one.match(COPY):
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
        self.at = found.end() if (found := pattern.match(self.block, before)) else before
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
        return copy if copy.match(COPY) else replace(copy, text=text)

    def _statement(self) -> Statement:
        first = self.line
        if not self._skip(PLAIN_INSERT):
            self._skip_statement()
        sql = self._cut()
        one = Statement(sql.decode(self.codec, "surrogateescape"), self.codec, first)
        if found := ENCODING.fullmatch(sql):
            self.codec = _codec(found[1].decode().upper())
        elif mode := BACKSLASHES.match(one.text):
            self.backslashes = mode[1].lower() in ("off", "false")
        return one

    def _skip_statement(self) -> None:
        creation = self.block[self.at : self.at + len(b"CREATE")].upper() == b"CREATE"
        bare = bytearray()  # the text of a creation, without its quoted parts and comments
        while self._more():
            found = OPENING.search(self.block, self.at)
            start, end = found.span() if found else (len(self.block), len(self.block))
            bare += self.block[self.at : start] + b" " if creation else b""
            self.at = end
            if not found:
                continue
            if found[0] == b"--":
                self._skip(REST_OF_LINE)
            elif found[0] != b";":
                self._skip_quoted(found[0])
                bare += b"_ " * (creation and found[0] != b"/*")
            elif not (COMPOUND.match(bare) and _unfinished(bare)):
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


def _unfinished(bare: bytearray) -> bool:
    """Tell whether a text without quotes ends inside parentheses or inside BEGIN ATOMIC."""
    body = re.split(rb"\bBEGIN ATOMIC\b", b" ".join(bare.upper().split()), maxsplit=1)[1:]
    words = re.findall(
        rb"(?<![\w.$\x80-\xff])(?<!\bAS )(?:CASE|END)(?![\w$\x80-\xff])", b"".join(body)
    )
    opened = len(body) + words.count(b"CASE") - words.count(b"END")
    return opened > 0 or bare.count(b"(") > bare.count(b")")


def _codec(encoding: str) -> str:
    """Return Python's codec for an encoding; under UTF-8, invalid bytes are kept unchanged."""
    return encoding.replace("WIN", "cp") if SINGLE_BYTE.fullmatch(encoding) else "utf-8"
