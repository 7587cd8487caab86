"""Generate the secrets that the example of ``.env`` leaves empty."""

from __future__ import annotations

import secrets
import string
from collections.abc import Mapping

from citadelle.model.env import env_file
from citadelle.model.settings import FIELDS

ALPHABET = string.ascii_letters + string.digits
# 32 characters out of 62 give 190 bits, above the 128 that ANSSI's guide requires of keys.
SECRET_LENGTH = 32


def fill_example(example: str, overrides: Mapping[str, str]) -> str:
    """Return the example's text with random secrets and with the overrides applied."""
    lines = []
    for line in example.splitlines(keepends=True):
        name, equals, _ = line.partition("=")
        if equals and name in overrides:
            lines.append(env_file.format_line(name, overrides[name]) + "\n")
        elif equals and name in FIELDS and FIELDS[name].metadata["kind"] == "secret":
            lines.append(f"{name}={generate_secret()}\n")
        else:
            lines.append(line)
    return "".join(lines)


def generate_secret() -> str:
    """Return a random alphanumeric secret."""
    return "".join(secrets.choice(ALPHABET) for _ in range(SECRET_LENGTH))
