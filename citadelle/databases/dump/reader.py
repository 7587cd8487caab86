"""The SQL of a pg_dump file, whatever its format; pg_restore reads archives, without a network."""

from __future__ import annotations

import gzip
import io
import shutil
import tarfile
import time
import zlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from functools import cache
from itertools import islice
from pathlib import Path
from typing import IO, Any, cast

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.clients import jobs, pipes
from citadelle.clients.confined import Volume
from citadelle.databases.dump import charset, dump_text, dumpall_text, loader
from citadelle.databases.dump.load_job import Lines, Tell
from citadelle.model.topology import Topology

GZIP, CUSTOM, CONTENTS = b"\x1f\x8b", b"PGDMP", "toc.dat"
HEAD_LINES = 100
RESTORE = "exec pg_restore --create --file=-"
# A directory is first copied beside pg_restore, into a volume that goes with its container.
UNPACKED = f"tar --extract --directory=/tmp && {RESTORE} /tmp"


class _Counted(io.FileIO):
    """A file that tells how far it is read."""

    def __init__(self, path: Path, progress: _Progress) -> None:
        super().__init__(path)
        self.progress = progress

    def readinto(self, buffer: Any) -> int | None:  # noqa: ANN401  # any buffer
        size = super().readinto(buffer)
        self.progress.add(size or 0)
        return size


class _Progress:
    def __init__(self, total: int, tell: Tell) -> None:
        self.total, self.tell, self.done, self.began = total, tell, 0, time.monotonic()

    def add(self, size: int) -> None:
        self.done += size
        self.tell(jobs.shown(self.done, self.total, self.done, time.monotonic() - self.began))

    def open(self, path: Path) -> io.BufferedReader:
        return io.BufferedReader(_Counted(path, self), jobs.MEBI)


def require(path: Path) -> None:
    """Raise CitadelleError for what cannot be a dump, or cannot be read twice."""
    if not (path / CONTENTS if path.is_dir() else path).is_file():
        raise CitadelleError(f"{path} n'est ni un fichier, ni le dossier d'un pg_dump.")


class Kind(Enum):
    """What wrote a file."""

    DUMP = auto()
    DUMPALL = auto()
    SCRIPT = auto()


def kind(path: Path, *, script: bool = False) -> Kind:
    """Return it; with ``script``, SQL that goes on after a whole pg_dump is one."""
    if path.is_dir():
        return Kind.DUMP
    with _opened(path) as file:
        if file.peek(len(CONTENTS)).startswith((CUSTOM, CONTENTS.encode())):
            return Kind.DUMP
        sql = map(bytes.rstrip, charset.lines(file, console(path)))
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
def console(path: Path) -> str:
    """Return the code page in which PowerShell misread a file, if it did."""
    if path.is_dir():
        return ""
    with _opened(path) as file:
        return charset.console(file) if charset.marked(file) else ""


def lines(topology: Topology, leader: str, path: Path, tell: Tell) -> Lines:
    """Yield the lines of its SQL."""
    return (_directory if path.is_dir() else _file)(topology, leader, path, tell)


def _directory(topology: Topology, leader: str, path: Path, tell: Tell) -> Lines:
    members = sorted(one for one in path.iterdir() if one.is_file())
    progress = _Progress(sum(one.stat().st_size for one in members), tell)

    def feed(entry: IO[bytes]) -> None:
        with tarfile.open(fileobj=entry, mode="w|") as archive:
            for one in members:
                header = tarfile.TarInfo(one.name)
                header.size = one.stat().st_size
                with progress.open(one) as file:
                    archive.addfile(header, file)

    box = loader.confined(topology, leader, "none", Volume("", "/tmp"))  # noqa: S108  # its own
    argv = box.command("sh", "-c", UNPACKED, stdin=True)
    with pipes.through("pg_restore", argv, feed) as sql:
        yield from counted(sql, tell)


def _file(topology: Topology, leader: str, path: Path, tell: Tell) -> Lines:
    with _opened(path, tell) as file:
        start = file.peek(len(CONTENTS))
        if not start.startswith((CUSTOM, CONTENTS.encode())):
            yield from charset.lines(file, console(path))
            return
        order = f"{RESTORE} --format={'custom' if start.startswith(CUSTOM) else 'tar'}"
        argv = loader.confined(topology, leader).command("sh", "-c", order, stdin=True)
        with pipes.through("pg_restore", argv, lambda to: shutil.copyfileobj(file, to)) as sql:
            yield from sql


@contextmanager
def _opened(path: Path, tell: Tell = lambda _: None) -> Iterator[io.BufferedReader[Any]]:
    with _Progress(path.stat().st_size, tell).open(path) as file:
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


def counted(sql: Iterable[bytes], tell: Tell) -> Lines:
    """Yield lines whose number is not known, and tell how much has passed."""
    done = due = 0
    for line in sql:
        if (done := done + len(line)) > due:
            due = done + jobs.MEBI
            tell(f"{count(done / jobs.MEBI)} Mio de SQL")
        yield line
