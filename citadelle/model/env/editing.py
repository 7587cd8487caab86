"""Create and edit ``.env`` and ``machines.yml``."""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.env import (
    encrypted_values,
    env_file,
    env_lines,
    env_secrets,
    generation,
    keyring,
    migration,
)
from citadelle.model.env.generation import fill_example
from citadelle.model.env.keyring import Form, Keyring
from citadelle.model.settings import FIELDS

EXAMPLE, defaults = env_file.EXAMPLE, env_file.defaults


def create(home: Home, overrides: Mapping[str, str] | None = None) -> bool:
    """Write ``.env`` (mode 0600) unless it exists; return whether it was written.

    Raises:
        CitadelleError: when it cannot be written.
    """
    if home.env_file.exists():
        return False
    keyring.refuse_lost(home)
    if keyring.exists(home):
        env_file.read(home.env_file)  # it says where to find the lost file
    _write(home.env_file, fill_example(EXAMPLE.read_text(encoding="utf-8"), overrides or {}), 0o600)
    return True


def create_inventory(home: Home, changes: Mapping[str, object] | None = None) -> bool:
    """Write ``machines.yml`` unless it exists; return whether it was written.

    ``changes`` override the example's values; by default, an earlier format gives its own.

    Raises:
        CitadelleError: when it cannot be written, or ``.env`` cannot be read.
    """
    if home.machines.exists():
        return False
    text = generation.machines(changes or {})
    if changes is None and migration.is_needed(home):
        text = migration.read(home).machines or text
    _write(home.machines, text, 0o644)
    return True


def complete(home: Home) -> list[str]:
    """Append the missing variables to ``.env``, and return their names.

    A secret is drawn at random, unless a cluster may use it. The file keeps its mode and owner.

    Raises:
        CitadelleError: when the file cannot be read or written; it is then unchanged.
    """
    present = migration.read(home).values
    missing = {name: defaults()[name] for name in FIELDS if name not in present}
    for name in missing.keys() & env_secrets.SECRETS:
        missing[name] = generation.generate_secret()
    if missing:
        _rewrite(home, generation.appended(env_file.text(home.env_file), missing))
    return list(missing)


def change(home: Home, values: Mapping[str, str]) -> None:
    """Set variables in ``.env``.

    Raises:
        CitadelleError: when the file would not be valid any more; nothing was changed then.
    """
    lines = env_file.read(home.env_file)
    text = _with_values(env_file.text(home.env_file), lines.values, values)
    env_file.parse(env_file.with_defaults({**migration.read(home).values, **values}))
    if ring := keyring.load(home):
        store(home, ring, values)
    else:
        _rewrite(home, text)


def store(home: Home, ring: Keyring | None, values: Mapping[str, str]) -> None:
    """Write variables without validating them, encrypted by ``ring`` if there is one.

    An unchanged secret keeps its ciphertext. The file is read back before it replaces the old one.
    """
    before = env_file.read(home.env_file).values
    wanted = {name: _stored(ring, name, one, before.get(name)) for name, one in values.items()}
    changed = {name: one for name, one in wanted.items() if before.get(name) != one}

    def is_right(written: bytes) -> bool:
        found = env_lines.parse_lines(written.decode(errors="replace"))
        return (found.values, found.problems) == (before | changed, []) and all(
            encrypted_values.decrypt(ring, name, found.values[name]) == (value, Form.CURRENT)
            for name, value in values.items()
            if ring
        )

    if changed or ring is None:
        text = _with_values(env_file.text(home.env_file), before, changed, comments=True)
        files.replace_verified(home.env_file, text.encode(), is_right)


def _stored(ring: Keyring | None, name: str, value: str, before: str | None) -> str:
    if ring is None:
        return value
    with suppress(ValueError):  # a damaged value is replaced
        if before and encrypted_values.decrypt(ring, name, before) == (value, Form.CURRENT):
            return before
    return encrypted_values.encrypt(ring, name, value)


def _with_values(
    text: str, present: Collection[str], values: Mapping[str, str], *, comments: bool = False
) -> str:
    text = env_lines.replace_values(text, values, comments=comments)
    if absent := {name: value for name, value in values.items() if name not in present}:
        text += "\n" + fill_example(generation.excerpt(absent), absent)
    return text


def _rewrite(home: Home, text: str) -> None:
    """Replace ``.env``, keeping its mode and owner."""
    before = home.env_file.stat()
    _write(home.env_file, text, stat.S_IMODE(before.st_mode))
    os.chown(home.env_file, before.st_uid, before.st_gid)


def _write(path: Path, text: str, mode: int) -> None:
    try:
        files.replace(path, text.encode(), mode)
    except OSError as error:
        raise CitadelleError(f"{path} : écriture impossible ({error.strerror}).") from None
