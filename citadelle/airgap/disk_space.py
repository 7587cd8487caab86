"""Check free disk space before an export, and explain write errors to the operator."""

from __future__ import annotations

import errno
import re
import shutil
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from citadelle.base.errors import CitadelleError

# Bytes reserved for the manifest, the indexes and file system overhead.
MARGIN = 64 * 1024 * 1024
# The messages by which pip, docker and apt report a full disk.
_FULL = re.compile(r"no space left|enough free space", re.IGNORECASE)


def require(needs: Mapping[Path, int]) -> None:
    """Check that each file system has space for the bytes to write under its folders.

    Raises:
        CitadelleError: one is too small; the message gives the space needed and the space free.
    """
    by_disk: Counter[int] = Counter()
    places: dict[int, Path] = {}
    for folder, size in needs.items():
        place = next(path for path in (folder, *folder.parents) if path.exists())
        by_disk[place.stat().st_dev] += size
        places.setdefault(place.stat().st_dev, place)
    for disk, size in by_disk.items():
        free = shutil.disk_usage(places[disk]).free
        if size + MARGIN > free:
            raise CitadelleError(
                f"Disque plein : {-(-(size + MARGIN) // 1_000_000)} Mo à écrire dans "
                f"{places[disk]}, {free // 1_000_000} Mo libres. Libérez de la place, choisissez "
                "un autre dossier (--to) ou moins de parts (--only), puis relancez."
            )


@contextmanager
def explain_write_errors(target: Path) -> Iterator[None]:
    """Turn an OSError, such as a full disk or a denied permission, into a French message."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise CitadelleError(f"{target} : {error.strerror} ; vérifiez les droits.") from None
        raise CitadelleError(
            f"Disque plein en écrivant {target.name} dans {target.parent} : libérez de la place, "
            "puis relancez la même commande, qui reprend où elle en était."
        ) from None


@contextmanager
def explain_disk_full(target: Path) -> Iterator[None]:
    """Explain write errors, and also a full disk that a subprocess reported."""
    try:
        with explain_write_errors(target):
            yield
    except CitadelleError as error:
        if not _FULL.search(str(error)):
            raise
        raise CitadelleError(
            f"Disque plein en écrivant {target.name} dans {target.parent} : libérez de la place, "
            "puis relancez la même commande, qui reprend où elle en était."
        ) from None


def used_bytes(folder: Path) -> int:
    """Return the total size in bytes of the files under a folder, or 0 if it does not exist."""
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())
