"""Read the SQL of a dump file, whatever its format.

pg_restore converts archives, in a container without a network. What Windows does to a text file is
undone: byte order mark, UTF-16, CRLF and the console's code page.
"""

from __future__ import annotations

import gzip
import io
import shutil
import tarfile
import time
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum, auto
from functools import cache
from itertools import islice
from pathlib import Path
from typing import IO, Any, cast

from citadelle.base.errors import CitadelleError
from citadelle.clients import jobs, pipes
from citadelle.clients.confined import Volume
from citadelle.databases.dump import charset, dump_text, dumpall_text, loader
from citadelle.databases.dump.load_job import Lines, Report, with_progress
from citadelle.model.topology import Topology

GZIP, CUSTOM, CONTENTS = b"\x1f\x8b", b"PGDMP", "toc.dat"
HEAD_LINES = 100
RESTORE = "exec pg_restore --create --file=-"
# A directory dump is first copied into an anonymous volume of pg_restore's container.
UNPACKED = f"tar --extract --directory=/tmp && {RESTORE} /tmp"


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


class Kind(Enum):
    """The kind of an input file: pg_dump output, pg_dumpall output or an SQL script."""

    DUMP = auto()
    DUMPALL = auto()
    SCRIPT = auto()


def kind(path: Path, *, script: bool = False) -> Kind:
    """Detect a file's kind; with ``script``, a whole pg_dump and the SQL after it are a script."""
    if path.is_dir():
        return Kind.DUMP
    with _opened(path) as file:
        if file.peek(len(CONTENTS)).startswith((CUSTOM, CONTENTS.encode())):
            return Kind.DUMP
        sql = map(bytes.rstrip, charset.text_lines(file, misread_code_page(path)))
        if dumpall_text.FIRST in (head := [*islice(sql, HEAD_LINES)]):
            return Kind.DUMPALL
        if not any(head) or b"\0" in b"".join(head):
            raise CitadelleError(
                f"{path} est vide, ou n'est ni un pg_dump ni du SQL (zip, zstd ?)."
            )
        if dump_text.START in head and not script:
            return Kind.DUMP
        if dump_text.COMPLETE in head or dump_text.COMPLETE in sql:
            return Kind.SCRIPT if script else Kind.DUMP
        if dump_text.START in head:
            raise CitadelleError(f"{path} est un pg_dump tronqué.")
    return Kind.SCRIPT


@cache
def misread_code_page(path: Path) -> str:
    """Return the code page in which PowerShell misread a file, if it did."""
    if path.is_dir():
        return ""
    with _opened(path) as file:
        return charset.detect_code_page(file) if charset.bom_codec(file) else ""


def lines(topology: Topology, leader: str, path: Path, report: Report) -> Lines:
    """Yield the SQL lines of a dump file or directory."""
    return (_directory if path.is_dir() else _file)(topology, leader, path, report)


def _directory(topology: Topology, leader: str, path: Path, report: Report) -> Lines:
    members = sorted(one for one in path.iterdir() if one.is_file())
    progress = _Progress(sum(one.stat().st_size for one in members), report)

    def feed(pipe: IO[bytes]) -> None:
        with tarfile.open(fileobj=pipe, mode="w|") as archive:
            for one in members:
                header = tarfile.TarInfo(one.name)
                header.size = one.stat().st_size
                with progress.open(one) as file:
                    archive.addfile(header, file)

    container = loader.confined(topology, leader, "none", Volume("", "/tmp"))  # noqa: S108  # its own
    argv = container.command("sh", "-c", UNPACKED, stdin=True)
    with pipes.pipe_through("pg_restore", argv, feed) as sql:
        yield from with_progress(sql, report)


def _file(topology: Topology, leader: str, path: Path, report: Report) -> Lines:
    with _opened(path, report) as file:
        start = file.peek(len(CONTENTS))
        if not start.startswith((CUSTOM, CONTENTS.encode())):
            yield from charset.text_lines(file, misread_code_page(path))
            return
        script = f"{RESTORE} --format={'custom' if start.startswith(CUSTOM) else 'tar'}"
        argv = loader.confined(topology, leader).command("sh", "-c", script, stdin=True)
        with pipes.pipe_through("pg_restore", argv, lambda to: shutil.copyfileobj(file, to)) as sql:
            yield from sql


@contextmanager
def _opened(path: Path, report: Report = lambda _: None) -> Iterator[io.BufferedReader[Any]]:
    with _Progress(path.stat().st_size, report).open(path) as file:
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
