"""Provide helpers that write ``.env`` and ``machines.yml``, and return why one is refused."""

from __future__ import annotations

from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.env import env_file, env_lines
from tests.unit import factory

# This secret has a valid length and valid characters, but is easy to guess.
WEAK = "abababababababababababab"


def write_env(path: Path, **overrides: str) -> Path:
    """Write a home's ``.env``, readable by its owner alone, and its ``machines.yml``."""
    (path / "machines.yml").write_text(factory.machines())
    file = path / ".env"
    file.touch(mode=0o600)
    values = factory.env(**overrides) | {env_lines.FORMAT_VARIABLE: env_file.FORMAT}
    file.write_text("".join(f"{name}={value}\n" for name, value in values.items()))
    return file


def refusal(**overrides: object) -> str:
    """Return the message with which these variables or inventory values are refused."""
    with pytest.raises(CitadelleError) as error:
        factory.topology(**overrides)
    return str(error.value)
