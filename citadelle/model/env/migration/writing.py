"""Write a converted folder, and keep the former files.

``.env`` holds the format's number, and is replaced last. Until then the folder is still read as an
earlier one, so a kill at any step leaves a folder that means the same, and the next command ends
the work.
"""

from __future__ import annotations

import json
import os
import stat
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from citadelle.base import files
from citadelle.base.workspace import Home
from citadelle.model.catalog import catalog_file
from citadelle.model.env import (
    encrypted_values,
    env_file,
    env_lines,
    env_secrets,
    generation,
    keyring,
    repository,
)
from citadelle.model.env.keyring import Keyring
from citadelle.model.env.migration import reading
from citadelle.model.env.migration.folder import Folder, Note
from citadelle.model.parsing import text_files


def write(home: Home) -> Path:
    """Convert a folder of an earlier format on disk; return where its former files are.

    Raises:
        CitadelleError: before anything is written, if ``.env`` or ``databases.yml`` is invalid.
    """
    folder = reading.read(home)
    env_file.parse(env_file.with_defaults(folder.values), folder.numbers)
    catalog_file.parse(folder.databases)
    texts = {}
    if folder.machines is not None:
        texts[home.machines] = folder.machines
    databases = catalog_file.text(home.databases)
    if folder.databases != databases:
        texts[home.databases] = reading.written_lines(databases, folder.databases)
    texts[home.env_file] = _env_text(folder)

    former = reading.former_files(home).path
    for directory in (home.former_formats, former):
        _make_private(directory, home)
    # A site whose secrets are in clear may have no .gitignore of its own.
    _replace(home.former_formats / ".gitignore", b"*\n", 0o600)
    for path in filter(Path.exists, texts):
        _replace(former / path.name, path.read_bytes(), 0o600)
    notes = json.dumps([asdict(note) for note in folder.notes], ensure_ascii=False, indent=1)
    _replace(home.conversion, notes.encode(), 0o644)
    if repository.is_shared(home):
        repository.share(home)  # an earlier .gitignore does not name all the files that git shares
    for path, text in texts.items():
        mode = stat.S_IMODE(path.stat().st_mode) if path.exists() else 0o644
        _replace(path.resolve(), text.encode(), mode)
    return former


def _env_text(folder: Folder) -> str:
    """Return the new ``.env``, in which an unchanged variable keeps its line."""
    lines = env_file.read(folder.home.env_file)
    before = env_secrets.clear_values(folder.home, lines)
    ring = keyring.load(folder.home)
    changed = {env_lines.FORMAT_VARIABLE: str(env_file.FORMAT)}
    for name, value in folder.values.items():
        if before.get(name) != value or name in lines.hiding:
            changed[name] = encrypted_values.encrypt(ring, name, value) if ring else value
    text = env_lines.remove_values(folder.env_text, before.keys() - folder.values.keys())
    text = env_lines.replace_values(text, changed, comments=True)
    return generation.appended(text, {name: changed[name] for name in changed.keys() - before})


def _make_private(directory: Path, home: Home) -> None:
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with suppress(OSError):  # only root can give a file away, as under sudo
        owner = home.env_file.stat()
        os.chown(directory, owner.st_uid, owner.st_gid)


def _replace(path: Path, content: bytes, mode: int) -> None:
    files.replace_verified(path, content, lambda written: written == content)
    path.chmod(mode)


def pending(home: Home) -> list[Note]:
    """Return the changes of a conversion that `up` has yet to apply, written or not."""
    if reading.is_needed(home):
        return reading.read(home).notes
    if not home.conversion.is_file():
        return []
    return [Note(**row) for row in json.loads(home.conversion.read_bytes())]


def mark_applied(home: Home) -> None:
    """Record that the cluster runs with the converted folder."""
    home.conversion.unlink(missing_ok=True)


def recode_former(home: Home, ring: Keyring, *, encrypted: bool) -> None:
    """Store the secrets of each former ``.env`` as the folder's own: encrypted, or in clear.

    The comments are left out, since one may hold a secret.
    """
    for partial in home.former_formats.glob("*/*.partial"):
        partial.unlink()
    for path in home.former_formats.glob(f"*/{home.env_file.name}"):
        text = text_files.read_text(path, env_file.LARGEST_BYTES)
        lines = []
        for name, stored in env_lines.parse_lines(text).values.items():
            value = stored
            with suppress(ValueError):  # a damaged ciphertext stays as it is
                if encrypted_values.is_encrypted(stored):
                    value = encrypted_values.decrypt(ring, name, stored)[0]
                if encrypted:
                    value = encrypted_values.encrypt(ring, name, value)
            lines.append(f"{env_lines.format_line(name, value)}\n")
        _replace(path, "".join(lines).encode(), 0o600)
