"""Make verified copies between disks, and keep PostgreSQL's WAL on a disk of its own.

``launch.py`` runs it without arguments before each start of PostgreSQL. With an order, it serves
citadelle/clients/oneoff/disk_volumes.py and prints lines of JSON; the last one has ``error``.

Whatever makes a data directory (initdb, pg_basebackup, pgBackRest, pg_upgrade) makes a plain
``pg_wal`` and knows nothing of this. Each directory then gets a WAL folder of its own, so that one
that a restore or an upgrade puts aside keeps its WAL.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import shutil
import stat
import sys
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from citadelle.shared.data_paths import DATA, FORMER_WAL, WAL_DISK

BLOCK = 1 << 20
PROGRESS_SECONDS = 1
# These siblings of pg_wal are the unfinished copy and the finished replacement.
COPY, NEXT = "pg_wal.copie", "pg_wal.suivant"
Advance = Callable[[int], None]


def _silent(_size: int) -> None:
    """Discard a progress report."""


def entries(top: Path, below: Path = Path()) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield a folder and all that it holds, parents first; no link is followed."""
    found = (top / below).lstat()
    yield below, found
    if stat.S_ISDIR(found.st_mode):
        for name in sorted(os.listdir(top / below)):  # noqa: PTH208  # names, not paths
            with suppress(FileNotFoundError):  # a running server may delete files
                yield from entries(top, below / name)


def size(top: Path) -> int:
    """Return the bytes of a folder's files; those with several names count once."""
    if not top.exists():
        return 0
    return sum({s.st_ino: s.st_size for _, s in entries(top) if stat.S_ISREG(s.st_mode)}.values())


def remove(path: Path) -> None:
    """Remove a folder, a file or a link, if it is there."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _flush(path: Path) -> None:
    """Sync a path and evict it from the page cache, so that the next read comes from the disk."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        os.fsync(descriptor)
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
    finally:
        os.close(descriptor)


def _described(top: Path) -> dict[Path, tuple[object, ...]]:
    """Return what a copy must have in common with a folder, but for the files' content."""
    found: dict[Path, tuple[object, ...]] = {}
    for name, s in entries(top):
        if stat.S_ISREG(s.st_mode):
            # Whole seconds: not every file system keeps more.
            found[name] = (s.st_mode, s.st_uid, s.st_gid, s.st_size, int(s.st_mtime))
        elif stat.S_ISLNK(s.st_mode):
            found[name] = ((top / name).readlink(),)
        elif stat.S_ISDIR(s.st_mode):
            found[name] = (s.st_mode, s.st_uid, s.st_gid)
    return found


def mirror(source: Path, target: Path, advance: Advance = _silent) -> None:
    """Copy a folder exactly, keeping the files that an interrupted copy finished."""
    target.mkdir(exist_ok=True)
    wanted = _described(source)
    for name, found in reversed(_described(target).items()):
        if name.parts and wanted.get(name) != found and not _folders(source, target, name):
            remove(target / name)
    first: dict[int, Path] = {}
    for name, s in entries(source):
        if name in wanted:
            _copy(source / name, target / name, s, first.setdefault(s.st_ino, target / name))
            if stat.S_ISREG(s.st_mode) and first[s.st_ino] == target / name:
                advance(s.st_size)
    _flush(target.parent)


def _folders(source: Path, target: Path, name: Path) -> bool:
    return all((top / name).is_dir() and not (top / name).is_symlink() for top in (source, target))


def _copy(source: Path, target: Path, s: os.stat_result, first: Path) -> None:
    """Copy one entry; the modification time is set last and marks a complete file."""
    if stat.S_ISDIR(s.st_mode):
        target.mkdir(exist_ok=True)
    elif os.path.lexists(target):
        return
    elif stat.S_ISLNK(s.st_mode):
        target.symlink_to(source.readlink())
    elif first != target:
        target.hardlink_to(first)
    else:
        shutil.copyfile(source, target)
    os.chown(target, s.st_uid, s.st_gid, follow_symlinks=False)
    if not stat.S_ISLNK(s.st_mode):
        target.chmod(stat.S_IMODE(s.st_mode))
        os.utime(target, ns=(s.st_atime_ns, s.st_mtime_ns))


def verify(source: Path, target: Path, advance: Advance = _silent) -> None:
    """Read a copy back from its disk; OSError unless it is the same, byte for byte.

    Files that differ are removed: the next `mirror` copies them again.
    """
    wanted = _described(source)
    copied = _described(target)
    wrong = {name for name, _ in wanted.items() ^ copied.items()}
    for name, status in entries(target):
        if stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode):
            _flush(target / name)
        if stat.S_ISREG(status.st_mode) and (
            name in wrong or not _same(source / name, target / name, advance)
        ):
            wrong.add(name)
            (target / name).unlink()
    if wrong:
        raise OSError(f"la copie diffère de l'original ({min(wrong)})")


def _same(one: Path, other: Path, advance: Advance) -> bool:
    with one.open("rb") as left, other.open("rb") as right:
        while block := left.read(BLOCK):
            if block != right.read(BLOCK):
                return False
            advance(len(block))
        return not right.read(1)


def _quiet_copy(source: Path, target: Path) -> None:
    mirror(source, target)
    verify(source, target)


def _copy_with_progress(source: Path, target: Path) -> None:
    total = size(source)
    for phase, work in (("copie", mirror), ("vérification", verify)):
        work(source, target, _progress_reporter(phase, total))


def _progress_reporter(phase: str, total: int) -> Advance:
    done, due = 0, 0.0

    def advance(more: int) -> None:
        nonlocal done, due
        done += more
        if time.monotonic() >= due:
            due = time.monotonic() + PROGRESS_SECONDS
            _print(phase=phase, done=min(done, total), total=total)

    return advance


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _finish_replacement(directory: Path) -> None:
    """Finish a replacement of pg_wal interrupted between its two renames, or clean up after it."""
    if os.path.lexists(directory / NEXT) and not os.path.lexists(directory / "pg_wal"):
        (directory / NEXT).rename(directory / "pg_wal")
        _flush(directory)
    if os.path.lexists(directory / "pg_wal"):
        for name in (NEXT, COPY, FORMER_WAL):
            remove(directory / name)


def _replace(directory: Path) -> None:
    _flush(directory)
    (directory / "pg_wal").rename(directory / FORMER_WAL)
    (directory / NEXT).rename(directory / "pg_wal")
    _flush(directory)


def _forget_orphans(data: Path, wal: Path) -> None:
    """Remove the WAL folders whose data directory no longer exists."""
    directories = sorted(data.iterdir())
    links = (directory / name for directory in directories for name in ("pg_wal", NEXT))
    # os.path.islink returns False in another account's folder, which holds no link of ours.
    used = {link.readlink() for link in links if os.path.islink(link)}  # noqa: PTH114  # see above
    # The links of a directory that was renamed meanwhile would have been missed.
    if directories == sorted(data.iterdir()):
        for folder in {*wal.iterdir()} - used:
            remove(folder)


def _runs(directory: Path) -> bool:
    try:
        number = int((directory / "postmaster.pid").read_text().partition("\n")[0])
        return Path(f"/proc/{number}/exe").readlink().name == "postgres.distrib"
    except (OSError, ValueError):
        return False


def link_wal(data: Path, wal: Path, copy: Callable[[Path, Path], None]) -> None:
    """Move a stopped PostgreSQL's WAL to the WAL disk; the old folder stays as FORMER_WAL."""
    directory = data / "pgdata"
    _finish_replacement(directory)
    _forget_orphans(data, wal)
    if (directory / "pg_wal").is_dir() and not (directory / "pg_wal").is_symlink():
        # Another node may write to this disk: it must not be filled, even for a moment.
        if size(directory / "pg_wal") > shutil.disk_usage(wal).free:
            raise OSError("pas assez de place pour le WAL")
        try:
            copy(directory / "pg_wal", folder := wal / uuid.uuid4().hex)
        except OSError:
            remove(folder)
            raise
        (directory / NEXT).symlink_to(folder)
        _replace(directory)


def place_wal(data: Path, wal: Path) -> None:
    """Move the WAL before PostgreSQL starts, once `invoke up` has made the disk writable."""
    with _locked(wal):
        if os.access(wal, os.W_OK) and not _runs(data / "pgdata"):
            link_wal(data, wal, _quiet_copy)
            remove(data / "pgdata" / FORMER_WAL)


def unlink_wal(data: Path, wal: Path, copy: Callable[[Path, Path], None]) -> None:
    """Copy each data directory's WAL back into it; the disk keeps what it had."""
    for directory in sorted(data.iterdir()):
        if directory.is_symlink() or not directory.is_dir():
            continue
        _finish_replacement(directory)
        link = directory / "pg_wal"
        if link.is_symlink() and link.readlink().parent == wal and link.is_dir():
            copy(link.readlink(), directory / COPY)
            (directory / COPY).rename(directory / NEXT)
            _replace(directory)
            remove(directory / FORMER_WAL)


def listing(top: Path) -> dict[str, list[object]]:
    """Describe each entry for citadelle/clients/oneoff/volume_transfer.py."""
    described = _described(top)
    found: dict[str, list[object]] = {}
    for name, s in entries(top):
        if name in described:
            description = [str(part) for part in described[name]]
            found[str(name)] = [description, stat.S_ISREG(s.st_mode), s.st_size, s.st_ctime_ns]
    return found


def digests(top: Path, names: list[str]) -> dict[str, str]:
    """Return the SHA-256 of those files that exist, as read from the disk and not the cache."""
    found = {}
    for name in names:
        with suppress(FileNotFoundError):
            _flush(top / name)
            with (top / name).open("rb") as file:
                found[name] = hashlib.file_digest(file, "sha256").hexdigest()
    return found


def _serve_transfer(order: str, top: Path) -> Mapping[str, object]:
    names = json.load(sys.stdin)
    if order == "list":
        return listing(top)
    if order == "digest":
        return digests(top, names)
    for name in names:
        remove(top / name)
    return {}


def _print(**row: object) -> None:
    print(json.dumps({"at": time.time(), **row}), flush=True)


def main(order: str, one: Path, other: Path) -> None:
    """Run one command: measure, copy, link or unlink on two folders, or a step of a transfer."""
    try:
        if order in ("list", "digest", "remove"):
            _print(error="", files=_serve_transfer(order, one))
            return
        if order == "measure":
            disk = os.statvfs(other)
            _print(error="", size=size(one), free=disk.f_bavail * disk.f_frsize)
            return
        with _locked(other):
            if order == "copy":
                _copy_with_progress(one, other)
            else:
                {"link": link_wal, "unlink": unlink_wal}[order](one, other, _copy_with_progress)
        _print(error="")
    except OSError as error:
        _print(error=str(error))


if __name__ == "__main__":
    if sys.argv[1:]:
        main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
    else:
        try:
            place_wal(Path(DATA), Path(WAL_DISK))
        except OSError as failure:
            sys.exit(f"Le WAL n'a pas pu être mis sur son disque : {failure}")
