"""Pass orders for archives to the drill's container, and take their results into the store.

Each container reads the other's volume, and writes only its own. The drill's runs code from the
applications' databases, so its results are untrusted: no link is followed, no pipe is waited for,
and only what was ordered is taken.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import stat
from datetime import datetime, tzinfo
from pathlib import Path
from typing import IO, NamedTuple

from backup.archives import storage
from backup.archives.sealed_dump import REASON_LENGTH, Checksum, DumpError, Manifest, checksum
from backup.archives.timetable import month_of
from backup.repository.contents import BACKUPS

from citadelle.shared import repository_layout
from citadelle.shared.dumps import AGE_HEADER, MANIFEST_SUFFIX

ORDERS = BACKUPS / "dumps-orders.json"
# A finished order has a folder here, with either the files of an archive or ERROR.
RESULTS = Path(repository_layout.DRILL_PATH, "archives")
ERROR = "error"
MANIFEST_BYTES = 4096


class Order(NamedTuple):
    """One attempt to archive a database at an instant from ``start`` on, and before ``end``."""

    name: str
    database: str
    start: float
    end: float
    # Whether to try ``start`` itself by PITR, before the end of a later backup.
    pitr: bool


def require_room(folder: Path, size: int, reserve: int) -> None:
    """Raise DumpError unless ``reserve`` bytes stay free after ``size`` more are written."""
    if (free := shutil.disk_usage(folder).free) < size + reserve:
        raise DumpError(
            f"la place manque au dépôt : {free >> 20} Mio libres, {(size + reserve) >> 20} "
            f"nécessaires, dont {reserve >> 20} réservés aux sauvegardes et au WAL"
        )


def collect(order: Order, reserve: int, zone: tzinfo) -> bool:
    """Store an order's archive, or return False if it is not finished.

    Raises:
        DumpError: if the order failed, or if its result is refused.
        OSError: if a file cannot be read or written.
    """
    if not os.path.lexists(RESULTS / order.name):
        return False
    with contextlib.suppress(FileNotFoundError), _open(order, ERROR) as file:
        reason = file.read(2 * REASON_LENGTH).decode(errors="replace")
        raise DumpError("".join(letter if letter.isprintable() else " " for letter in reason))
    manifest = _manifest(order)
    instant = datetime.fromisoformat(manifest["instant"]).timestamp()
    if manifest["database"] != order.database or not order.start <= instant < order.end:
        raise DumpError("le manifeste reçu est celui d'une autre base, ou d'une autre période")
    with storage.scratch() as folder:
        for name, expected in storage.files(manifest).items():
            with _open(order, name) as source:
                _copy(source, folder / name, expected, reserve)
        storage.add(folder, manifest, month_of(instant, zone))
    return True


def _manifest(order: Order) -> Manifest:
    with (
        _open(order, storage.DUMP + MANIFEST_SUFFIX) as file,
        contextlib.suppress(ValueError, RecursionError),
    ):
        if manifest := storage.checked(json.loads(file.read(MANIFEST_BYTES))):
            return manifest
    raise DumpError("le manifeste reçu est illisible")


def _open(order: Order, name: str) -> IO[bytes]:
    """Open a regular file of a result, without following a link at any level."""
    with contextlib.ExitStack() as opened:
        parent = None
        for part in (str(RESULTS), order.name, name):
            descriptor = os.open(part, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
            opened.callback(os.close, descriptor)
            parent = descriptor
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise DumpError(f"{name} n'est pas un fichier ordinaire")
        return os.fdopen(os.dup(descriptor), "rb")


def _copy(source: IO[bytes], target: Path, expected: Checksum, reserve: int) -> None:
    """Copy an age file durably; the checks apply to the very bytes that are written."""
    differs = DumpError(f"{target.name} ne correspond pas à son manifeste")
    with target.open("wb") as file:

        def write(block: bytes) -> None:
            if file.tell() == 0 and not block.startswith(AGE_HEADER + b"\n"):
                raise DumpError(f"{target.name} n'est pas chiffré par age")
            left = expected["size"] - file.tell()
            if len(block) > left:
                raise differs
            require_room(target.parent, left, reserve)
            file.write(block)

        if checksum(source, write) != expected or not expected["size"]:
            raise differs
        file.flush()
        os.fsync(file.fileno())
