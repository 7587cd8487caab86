"""Read a file that an operator wrote, within a limit of size (docs/parametres.md)."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from citadelle.base.errors import CitadelleError

KIB, MIB = 2**10, 2**20
# A file of another kind has a problem on every line, and the first ones are enough to see it.
SHOWN_PROBLEMS = 50


def read_bytes(path: Path, limit: int) -> bytes:
    """Return a file's content, without ever reading more than the limit.

    Raises:
        OSError: when the file cannot be read.
        CitadelleError: when it is larger than the limit.
    """
    with path.open("rb") as file:
        content = file.read(limit + 1)
    if len(content) > limit:
        size = f"{limit // MIB} Mio" if limit >= MIB else f"{limit // KIB} Kio"
        raise CitadelleError(
            f"{path} dépasse {size}, la limite pour ce fichier : vérifiez que c'est le bon, et "
            "ôtez-en ce qui y a été collé par erreur."
        )
    return content


def refuse(problems: Sequence[str]) -> None:
    """Raise CitadelleError with one problem per line, if there is any."""
    if not problems:
        return
    lines = list(problems[:SHOWN_PROBLEMS])
    if len(problems) > SHOWN_PROBLEMS:
        lines.append(f"… et {len(problems) - SHOWN_PROBLEMS} de plus.")
    raise CitadelleError("\n".join(lines))
