"""Create, edit and migrate ``.env`` and ``machines.yml``."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.model.env import encrypted_values, env_file, keyring, migration
from citadelle.model.env.generation import fill_example
from citadelle.model.env.keyring import Form, Keyring
from citadelle.model.topology import inventory

EXAMPLE, defaults = env_file.EXAMPLE, env_file.defaults
MACHINES = ROOT / "machines.example.yml"
# This matches a comment block, section headings excepted, and the variables below it.
PARAGRAPH = re.compile(r"((?:^# (?!---).*\n)*)((?:^(?:export +)?[A-Z0-9_]+ *=.*\n)+)", re.MULTILINE)
NAME = re.compile(r"(?:export +)?([A-Z0-9_]+)")
# This heading precedes the variables appended to an older file, whose own lines are kept.
ADDED = "\n# --- Ajouté par « invoke env » : absent jusque-là, valeurs de .env.example\n"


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

    ``changes`` override the example's values; by default, they come from an older ``.env``.

    Raises:
        CitadelleError: when it cannot be written, or ``.env`` cannot be read.
    """
    if home.machines.exists():
        return False
    if changes is None and home.env_file.exists():
        changes = migration.inventory_changes(env_file.outdated(home.env_file)[1])
    _write(home.machines, _machines(changes or {}), 0o644)
    return True


def load_inventory(home: Home) -> inventory.Inventory:
    """Read ``machines.yml``; if it is absent, derive the inventory from a format 1 ``.env``."""
    if not home.machines.exists() and (retired := env_file.outdated(home.env_file)[1]):
        return inventory.parse(_machines(migration.inventory_changes(retired)))
    return inventory.load(home.machines)


def _machines(changes: Mapping[str, object]) -> str:
    return inventory.fill_example(MACHINES.read_text(encoding="utf-8"), changes)


def needs_migration(home: Home) -> bool:
    """Tell whether ``.env`` has retired variables, or lacks one that has no default."""
    values = env_file.read(home.env_file).values
    missing = {*env_file.NO_DEFAULT} - values.keys() - migration.derived_secrets(values).keys()
    return bool(missing or migration.retired(values))


def migrate(home: Home) -> tuple[list[str], list[str]]:
    """Bring an existing ``.env`` up to date; return the variables added and those removed.

    Missing variables take their value from the example. Retired ones are removed with their
    comments, once ``machines.yml`` holds their values. All other lines are kept, as are the file's
    mode and owner.

    Raises:
        CitadelleError: when the file cannot be read or written; it is then unchanged.
    """
    missing, retired = env_file.outdated(home.env_file)
    if not missing and not retired:
        return [], []
    lines = env_file.read(home.env_file)
    values = lines.values
    derived = migration.derived_secrets(env_file.clear_values(home, lines))
    env_file.refuse_lost(home.env_file, {*missing} - derived.keys())
    ring = keyring.load(home)
    derived = {name: _stored(ring, name, value, None) for name, value in derived.items()}
    create_inventory(home)
    text = env_file.text(home.env_file)
    renewed = migration.outdated_defaults(values) if retired else []
    missing += renewed
    text = _without(text if text.endswith("\n") else text + "\n", [*retired, *renewed])
    if missing:
        example = _excerpt(EXAMPLE.read_text(encoding="utf-8"), missing)
        text += ADDED + fill_example(example, env_file.with_defaults(values) | derived)
    _rewrite(home, text)
    return missing, list(retired)


def change(home: Home, values: Mapping[str, str]) -> None:
    """Set variables in ``.env``.

    Raises:
        CitadelleError: when the file would not be valid any more; nothing was changed then.
    """
    lines = env_file.read(home.env_file)
    found = env_file.clear_values(home, lines)
    text = _with_values(env_file.text(home.env_file), lines.values, values)
    env_file.parse(env_file.with_defaults({**migration.derived_secrets(found), **found, **values}))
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
        found = env_file.parse_lines(written.decode(errors="replace"))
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
    text = env_file.replace_values(text, values, comments=comments)
    if absent := {name: value for name, value in values.items() if name not in present}:
        text += "\n" + fill_example(_excerpt(EXAMPLE.read_text(encoding="utf-8"), absent), absent)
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


def _without(text: str, names: Collection[str]) -> str:
    """Remove these variables from the text, and any comment block left without a variable."""

    def kept(found: re.Match[str]) -> str:
        lines = found[2].splitlines(keepends=True)
        left = [line for line in lines if _name(line) not in names]
        return found[1] + "".join(left) if left else ""

    return PARAGRAPH.sub(kept, text)


def _name(line: str) -> str:
    found = NAME.match(line)
    return found[1] if found else ""


def _excerpt(example: str, names: Collection[str]) -> str:
    """Return the lines of these variables, each group below its comments."""
    kept: list[str] = []
    for comments, variables in PARAGRAPH.findall(example):
        lines = variables.splitlines(keepends=True)
        if wanted := [line for line in lines if line.partition("=")[0] in names]:
            kept += [comments, *wanted]
    return "".join(kept)
