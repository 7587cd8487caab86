"""Read the report's parts together, up to one deadline, and write them as a private archive."""

from __future__ import annotations

import io
import json
import os
import tarfile
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import IO

from citadelle.base.errors import CitadelleError
from citadelle.base.redaction import HIDDEN, own_words
from citadelle.commands.shared import OS_ERRORS
from citadelle.commands.support.parts import Reader
from citadelle.model.settings import Settings

# `status` waits in turn for each silent component, then 30 s for a busy primary.
SECONDS = 90
LATE = "La réponse n'est pas arrivée à temps."
ANOTHER = "Donnez un autre fichier, par exemple « invoke doctor --report ~/rapport-2.tar.gz »."


@dataclass(frozen=True)
class Report:
    """The text of each file that was read, and why each of the others is missing."""

    files: Mapping[str, str]
    missing: Mapping[str, str]


@contextmanager
def created(name: str) -> Iterator[IO[bytes]]:
    """Create a new file of mode 0600, and remove it if the block fails."""
    path = Path(os.path.expanduser(name))  # noqa: PTH111  # pathlib raises for an unknown account
    if name.endswith("/") or path.is_dir():
        raise CitadelleError(f"« {name} » n'est pas un nom de fichier. {ANOTHER}")
    try:
        handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        raise CitadelleError(f"{path} existe déjà, et n'a pas été remplacé. {ANOTHER}") from None
    except (FileNotFoundError, NotADirectoryError):
        raise CitadelleError(f"Le dossier {path.parent} n'existe pas. {ANOTHER}") from None
    except OSError as error:
        why = OS_ERRORS.get(error.errno or 0, error.strerror)
        raise CitadelleError(f"{path} ne peut pas être créé ({why}). {ANOTHER}") from None
    try:
        with os.fdopen(handle, "wb") as file:
            yield file
    except BaseException:
        path.unlink(missing_ok=True)
        raise


def collect(readers: Mapping[str, Reader]) -> Report:
    """Run every reader at once, and leave behind those that outlast the deadline."""
    texts: dict[str, str] = {}
    errors: dict[str, str] = {}

    def read(name: str) -> None:
        try:
            texts[name] = _as_text(readers[name]())
        except CitadelleError as error:
            errors[name] = own_words(str(error))
        except Exception as error:  # noqa: BLE001  # a broken component may answer anything
            errors[name] = f"La lecture a échoué ({type(error).__name__})."

    deadline = time.monotonic() + SECONDS
    threads = [threading.Thread(target=read, args=[name], daemon=True) for name in readers]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(deadline - time.monotonic(), 0))
    files = texts.copy()
    return Report(files, {name: errors.get(name, LATE) for name in readers if name not in files})


def _as_text(content: object) -> str:
    if isinstance(content, str):
        return content
    return json.dumps(content, ensure_ascii=False, indent=2, default=str) + "\n"


def write(file: IO[bytes], report: Report, settings: Settings) -> None:
    """Write the report as a tar.gz, with a first file that lists what is missing."""
    now = datetime.now(UTC)
    summary = [
        f"Ce rapport décrit le cluster {settings.cluster_name} le {now:%d/%m/%Y à %H:%M:%S} UTC.",
        f"{HIDDEN} remplace ce qui pourrait citer un secret, du SQL ou une donnée.",
        "Ces fichiers manquent :" if report.missing else "Aucun fichier ne manque.",
        *(f"  {name} : {why}" for name, why in report.missing.items()),
    ]
    files = [("LISEZMOI.txt", "\n".join(summary) + "\n"), *sorted(report.files.items())]
    with tarfile.open(fileobj=file, mode="w:gz") as archive:
        for name, text in files:
            data = _without_secrets(text, settings).encode(errors="replace")
            member = tarfile.TarInfo(f"rapport/{name}")
            member.size = len(data)
            member.mode = 0o600
            member.mtime = int(now.timestamp())
            archive.addfile(member, io.BytesIO(data))


def _without_secrets(text: str, settings: Settings) -> str:
    """Hide a password that was typed in place of a name, which the allow-lists would keep."""
    for secret in settings.secrets().values():
        text = text.replace(secret.reveal(), HIDDEN)
    return text
