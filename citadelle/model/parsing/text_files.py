"""Read a file that an operator wrote, within a limit of size (docs/parametres.md)."""

from __future__ import annotations

import codecs
import re
from collections.abc import Sequence
from pathlib import Path

from citadelle.base.errors import CitadelleError

KIB, MIB = 2**10, 2**20
# A file of another kind has a problem on every line, and the first ones are enough to see it.
SHOWN_PROBLEMS = 50
UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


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


def codec(start: bytes) -> str:
    """Return the codec of a file that starts so: UTF-8, unless its byte order mark says UTF-16."""
    return "utf-16" if start.startswith(UTF16_MARKS) else "utf-8-sig"


def read_text(path: Path, limit: int) -> str:
    """Return a file's text with Unix line ends.

    Raises:
        OSError: when the file cannot be read.
        CitadelleError: when it is larger than the limit, or in another encoding.
    """
    content = read_bytes(path, limit)
    try:
        text = content.decode(codec(content))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise CitadelleError(
            f"{path}, ligne {line} : ce texte n'est pas en UTF-8. Dans votre éditeur, "
            "choisissez « Enregistrer sous », puis l'encodage UTF-8."
        ) from None
    return re.sub(r"\r\n?", "\n", text)


def refuse(problems: Sequence[str]) -> None:
    """Raise CitadelleError with one problem per line, if there is any."""
    if not problems:
        return
    lines = list(problems[:SHOWN_PROBLEMS])
    if len(problems) > SHOWN_PROBLEMS:
        lines.append(f"… et {len(problems) - SHOWN_PROBLEMS} de plus.")
    raise CitadelleError("\n".join(lines))
