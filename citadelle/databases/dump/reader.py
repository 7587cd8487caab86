"""Read the SQL of a dump file, whatever its format.

pg_restore converts archives, in a container without a network. A text file may have a byte order
mark or CRLF, but is refused if PowerShell has damaged its accents.
"""

from __future__ import annotations

import codecs
import gzip
import io
import os
import re
import tarfile
import time
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from enum import Enum, auto
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import IO, Any, cast

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.clients import streams
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Tmpfs, Volume
from citadelle.databases.dump import dump_text, dumpall, encrypted, loader
from citadelle.databases.dump.chunks import Chunks, Report, with_progress
from citadelle.databases.dump.dump_text import Items
from citadelle.model.env.identity import Identity
from citadelle.model.parsing import text_files
from citadelle.model.topology import Topology

GZIP, CUSTOM, CONTENTS = b"\x1f\x8b", b"PGDMP", "toc.dat"
# The line of a pg_dump that gives its encoding.
ENCODING = re.compile(rb"(?i)SET client_encoding (?:=|TO) '([\w-]+)';")
HEAD_LINES = 100
WORK = "/tmp"  # noqa: S108  # in pg_restore's container
RESTORE = "pg_restore --create"
# Converts what a list of contents names, except the rows; only that list is read from the archive.
WITHOUT_ROWS = (
    r"sed -i '/^[0-9]*; [0-9]* [0-9]* \(TABLE DATA\|BLOBS\) /d' /tmp/list && "
    f"exec {RESTORE} --use-list=/tmp/list --file=-"
)
# pg_restore cannot read a directory from a pipe, so it is first copied into an anonymous volume.
UNPACKED = f"tar --extract --directory=/tmp && exec {RESTORE} --file=- /tmp"
# That volume's disk may hold etcd, so the copy must leave this many bytes free.
SPARE_BYTES = 1 << 30

BYTE_ORDER_MARKS = (codecs.BOM_UTF8, *text_files.UTF16_MARKS)
# PowerShell's ">" decodes pg_dump's output in one of these code pages, turning "é" into "├®".
CONSOLE_PAGES = ("cp850", "cp437", "cp1252")
# It damages every accent, so this many lines that have one are enough to tell.
JUDGED_LINES = 10_000
HEAD_CHARACTERS = 1000
DUMP_AGAIN = "Refaites le dump par « pg_dump --file », sans « > »."


class _ProgressFile(io.FileIO):
    """A file that reports how much of it has been read."""

    def __init__(self, path: Path, progress: _Progress) -> None:
        super().__init__(path)
        self.progress = progress

    def readinto(self, buffer: Any) -> int | None:  # noqa: ANN401  # any buffer
        size = super().readinto(buffer)
        self.progress.add(size or 0)
        return size


class _Progress:
    def __init__(self, total: int, report: Report) -> None:
        self.total, self.report, self.done, self.began = total, report, 0, time.monotonic()

    def add(self, size: int) -> None:
        self.done += size
        self.report(
            jobs.format_progress(self.done, self.total, self.done, time.monotonic() - self.began)
        )

    def open(self, path: Path) -> io.BufferedReader:
        return io.BufferedReader(_ProgressFile(path, self), jobs.MEBI)


def require(path: Path) -> None:
    """Raise CitadelleError for a path that cannot be a dump, or cannot be read twice."""
    if not (path / CONTENTS if path.is_dir() else path).is_file():
        raise CitadelleError(f"{path} n'est ni un fichier, ni le dossier d'un pg_dump.")


def verify(path: Path, identity: Identity, report: Report) -> encrypted.Manifest | None:
    """Read an encrypted file to its end, and return its manifest if it has one.

    Raises:
        CitadelleError: for a wrong key, or a file that is truncated or altered.
    """
    size = path.stat().st_size
    if manifest := encrypted.Manifest.beside(path):
        with _Progress(size, report).open(path) as file:
            manifest.check(path, file)
    with _Progress(size, report).open(path) as file, Path(os.devnull).open("wb") as nowhere:
        encrypted.decrypt(path, file, identity, nowhere)
    return manifest


class Kind(Enum):
    """The kind of an input: an archive of pg_dump, pg_dumpall output, or any other SQL."""

    ARCHIVE = auto()
    DUMPALL = auto()
    SQL = auto()


@dataclass(frozen=True)
class DumpFile:
    """A file or directory to load; ``script`` accepts SQL that does not end like a pg_dump.

    ``identity`` decrypts an encrypted file, and every reading of the items goes through ``edit``.
    """

    topology: Topology
    leader: str
    path: Path
    script: bool = False
    identity: Identity | None = None
    edit: Callable[[Items], Items] = lambda items: items

    @cached_property
    def kind(self) -> Kind:
        """What the file is, according to its first lines."""
        if self.path.is_dir():
            return Kind.ARCHIVE
        with _opened(self.path, self.identity) as file:
            if file.peek(len(CONTENTS)).startswith((CUSTOM, CONTENTS.encode())):
                return Kind.ARCHIVE
            is_from_windows = _has_mark(file) or _is_dump_with_crlf(file)
            head = [line.rstrip() for line in islice(text_lines(file), HEAD_LINES)]
        if is_from_windows:
            with _opened(self.path, self.identity) as file:
                _refuse_powershell_damage(file)
        if not any(head) or b"\0" in b"".join(head):
            raise CitadelleError(
                f"{self.path} est vide, ou n'est ni un pg_dump ni du SQL (zip, zstd ?)."
            )
        return Kind.DUMPALL if dumpall.FIRST.encode() in head else Kind.SQL

    @property
    def size(self) -> int:
        """Its size on the disk."""
        return sum(one.stat().st_size for one in self._members)

    @property
    def stamp(self) -> str:
        """A text that changes when the file does."""
        return f"{self.size} {max(one.stat().st_mtime_ns for one in self._members)}"

    @property
    def _members(self) -> list[Path]:
        path = self.path
        return sorted(one for one in path.iterdir() if one.is_file()) if path.is_dir() else [path]

    def items(self, report: Report) -> Items:
        """Yield every statement, comment and row."""
        with closing(self.chunks(report)) as chunks:
            yield from self.edit(dump_text.read(chunks, script=self.script))

    def definitions(self, report: Report) -> Items:
        """Yield at least every statement that does not bring rows, as fast as the format allows."""
        if self.kind is not Kind.ARCHIVE:
            yield from self.items(report)
            return
        path = self.path / CONTENTS if self.path.is_dir() else self.path
        with _opened(path, self.identity) as file:
            if self.path.is_dir():
                script, archive = f"cat > /tmp/{CONTENTS} && {RESTORE} --list /tmp", WORK
            else:  # tee ends with pg_restore, and so keeps only the start of the archive
                script = f"tee /tmp/start | {RESTORE} --list {_format(file)}"
                archive = f"{_format(file)} /tmp/start"
            script += f" > /tmp/list && {WITHOUT_ROWS} {archive}"
            work = Tmpfs(WORK, loader.NOBODY)
            with closing(self._restore(script, lambda to: _send(file, to), work)) as chunks:
                yield from self.edit(dump_text.read(chunks))

    def chunks(self, report: Report) -> Chunks:
        """Yield the SQL."""
        if self.path.is_dir():
            yield from self._directory(report)
            return
        with _opened(self.path, self.identity, report) as file:
            if self.kind is Kind.ARCHIVE:
                script = f"exec {RESTORE} --file=- {_format(file)}"
                yield from self._restore(script, lambda to: _send(file, to))
            else:
                sql = text_lines(file)
                yield from streams.blocks(file) if sql is file else sql

    def _restore(self, script: str, feed: streams.Feed, *mounts: Tmpfs | Volume) -> Chunks:
        container = loader.confined(self.topology, self.leader, "none", *mounts)
        argv = container.stream_command("sh", "-c", script)
        with streams.pipe_through("pg_restore", argv, feed, by_block=True) as sql:
            yield from sql

    def _directory(self, report: Report) -> Chunks:
        progress = _Progress(self.size, report)
        volume = Volume("", WORK)
        container = loader.confined(self.topology, self.leader, "none", volume)
        free = int(container.run("df", "-B1", "--output=avail", WORK).split()[-1])
        needed = self.size + SPARE_BYTES
        if free < needed:
            raise CitadelleError(
                f"Pas assez de place pour copier ce dossier sur la machine de {self.leader} : "
                f"{count(free / jobs.MEBI)} Mio libres, {count(needed / jobs.MEBI)} Mio "
                f"nécessaires. Chargez plutôt son SQL : « {RESTORE} --file=dump.sql DOSSIER »."
            )

        def feed(pipe: IO[bytes]) -> None:
            with tarfile.open(fileobj=pipe, mode="w|") as archive:
                for member in self._members:
                    header = tarfile.TarInfo(member.name)
                    header.size = member.stat().st_size
                    with progress.open(member) as file:
                        archive.addfile(header, file)

        with closing(self._restore(UNPACKED, feed, volume)) as sql:
            yield from with_progress(sql, report)


def _format(file: io.BufferedReader[Any]) -> str:
    return f"--format={'custom' if file.peek(len(CUSTOM)).startswith(CUSTOM) else 'tar'}"


def _send(file: io.BufferedReader[Any], pipe: IO[bytes]) -> None:
    pipe.writelines(streams.blocks(file))


@contextmanager
def _opened(
    path: Path, identity: Identity | None, report: Report = lambda _: None
) -> Iterator[io.BufferedReader[Any]]:
    with ExitStack() as stack:
        file = stack.enter_context(_Progress(path.stat().st_size, report).open(path))
        if identity:
            file = stack.enter_context(encrypted.decrypted(path, file, identity))
        if not file.peek(len(GZIP)).startswith(GZIP):
            yield file
            return
        try:
            with io.BufferedReader(cast("io.RawIOBase", gzip.open(file)), jobs.MEBI) as plain:
                yield plain
        except (EOFError, gzip.BadGzipFile, zlib.error):
            raise CitadelleError(
                f"{path} : sa compression est abîmée, ou il est tronqué."
            ) from None


def text_lines(file: io.BufferedReader[Any]) -> Iterator[bytes]:
    """Return a file's lines as pg_dump wrote them; a file with a BOM is converted to UTF-8."""
    has_crlf = _is_dump_with_crlf(file)
    lines = _utf8_lines(file) if _has_mark(file) else file
    return (line.replace(b"\r\n", b"\n") for line in lines) if has_crlf else lines


def _has_mark(file: io.BufferedReader[Any]) -> bool:
    return file.peek(1).startswith(BYTE_ORDER_MARKS)


def _is_dump_with_crlf(file: io.BufferedReader[Any]) -> bool:
    """Tell whether CRLF is to be converted; in the literals of a script, it may be intended."""
    start = file.peek(1)
    head = start.decode(text_files.codec(start), "ignore")[:HEAD_CHARACTERS]
    return bool(re.search("-- PostgreSQL database (cluster )?dump\r\n", head))


def _utf8_lines(file: io.BufferedReader[Any]) -> Iterator[bytes]:
    try:
        with io.TextIOWrapper(file, text_files.codec(file.peek(1)), newline="\n") as text:
            yield from map(str.encode, text)
    except UnicodeError:
        raise CitadelleError(
            f"Ce fichier est tronqué, ou mêle deux encodages. {DUMP_AGAIN}"
        ) from None


def _refuse_powershell_damage(file: io.BufferedReader[Any]) -> None:
    """Raise CitadelleError if a file from Windows no longer has the text that pg_dump wrote.

    PowerShell damages every accent, whereas a database may hold a few damaged values of its own.
    """
    has_mark = _has_mark(file)
    # SQL_ASCII passes UTF-8 through, but pg_dump itself writes no byte order mark.
    unicode = ("UTF8", "UNICODE") if has_mark else ("UTF8", "UNICODE", "SQL_ASCII")
    declared = "UTF8"
    damaged = 0
    intact = 0
    for number, line in enumerate(text_lines(file)):
        if number == 0 and line.startswith((CUSTOM, CONTENTS.encode())):
            raise CitadelleError(f"PowerShell a abîmé cette archive. {DUMP_AGAIN}")
        if line.isascii():
            if found := ENCODING.match(line):
                declared = found[1].decode().upper().replace("-", "")
        elif has_mark and declared not in unicode:
            raise CitadelleError(
                f"Ce fichier se dit en {declared}, mais PowerShell ou un éditeur l'a réenregistré "
                f"en Unicode, et a pu abîmer ses accents. {DUMP_AGAIN} S'ils sont intacts, il "
                "suffit d'écrire UTF8 dans sa ligne « SET client_encoding »."
            )
        elif damaged + intact >= JUDGED_LINES:
            if not has_mark:  # with one, a later database may still declare another encoding
                break
        elif _is_utf8(line) and (declared not in unicode or _is_misread(line.decode())):
            damaged += 1
        else:
            intact += 1
    if damaged and damaged >= intact:
        raise CitadelleError(
            "PowerShell a abîmé les accents de ce fichier. Refaites le dump par « pg_dump "
            "--format=custom --file », sans « > »."
        )


def _is_misread(text: str) -> bool:
    """Tell whether a text is what a Windows console makes of UTF-8."""
    for page in CONSOLE_PAGES:
        with suppress(UnicodeEncodeError):
            if _is_utf8(text.encode(page)):
                return True
    return False


def _is_utf8(data: bytes) -> bool:
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True
