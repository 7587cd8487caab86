"""Fill the examples of ``.env`` and ``machines.yml``, and generate the secrets."""

from __future__ import annotations

import re
import secrets
import string
from collections.abc import Collection, Mapping

from citadelle.base.workspace import ROOT
from citadelle.model.env import env_file, env_lines
from citadelle.model.settings import FIELDS
from citadelle.model.topology import inventory

MACHINES = ROOT / "machines.example.yml"
# This matches a comment block, section headings excepted, and the variables below it.
PARAGRAPH = re.compile(r"((?:^# (?!---).*\n)*)((?:^(?:export +)?[A-Z0-9_]+ *=.*\n)+)", re.MULTILINE)
# This heading precedes the variables appended to a file, whose own lines are kept.
ADDED = "\n# --- Ajouté par Citadelle : absent jusque-là\n"
ALPHABET = string.ascii_letters + string.digits
# 32 characters out of 62 give 190 bits, above the 128 that ANSSI's guide requires of keys.
SECRET_LENGTH = 32


def fill_example(example: str, overrides: Mapping[str, str]) -> str:
    """Return the example's text with random secrets and with the overrides applied."""
    lines = []
    for line in example.splitlines(keepends=True):
        name, equals, _ = line.partition("=")
        if equals and name in overrides:
            lines.append(env_lines.format_line(name, overrides[name]) + "\n")
        elif equals and name in FIELDS and FIELDS[name].metadata["kind"] == "secret":
            lines.append(f"{name}={generate_secret()}\n")
        else:
            lines.append(line)
    return "".join(lines)


def excerpt(names: Collection[str]) -> str:
    """Return the example's lines for these variables, each group below its comments."""
    kept: list[str] = []
    for comments, variables in PARAGRAPH.findall(env_file.EXAMPLE.read_text(encoding="utf-8")):
        lines = variables.splitlines(keepends=True)
        if wanted := [line for line in lines if line.partition("=")[0] in names]:
            kept += [comments, *wanted]
    return "".join(kept)


def appended(text: str, values: Mapping[str, str]) -> str:
    """Return the text of a ``.env`` with these variables at its end, each with its comments."""
    if not values:
        return text
    return text.removesuffix("\n") + "\n" + ADDED + fill_example(excerpt(values), values)


def machines(changes: Mapping[str, object]) -> str:
    """Return the example of ``machines.yml`` with some values changed."""
    return inventory.fill_example(MACHINES.read_text(encoding="utf-8"), changes)


def generate_secret() -> str:
    """Return a random alphanumeric secret."""
    return "".join(secrets.choice(ALPHABET) for _ in range(SECRET_LENGTH))
