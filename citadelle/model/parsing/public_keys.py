"""Parse the age and SSH public keys to which age can encrypt."""

from __future__ import annotations

import re
from typing import Any

import pyrage

LINE = re.compile(r"(age1\w+|ssh-(?:ed25519|rsa) +[A-Za-z0-9+/=]+)(?: +(.+))?")
KINDS = "une clé publique age1…, ssh-ed25519 ou ssh-rsa"


def for_age(key: str) -> Any:  # noqa: ANN401  # pyrage has no types
    """Return a key as pyrage takes it."""
    kind = pyrage.x25519 if key.startswith("age1") else pyrage.ssh
    return kind.Recipient.from_str(key)


def parse(text: str) -> tuple[str, str] | None:
    """Return the key on a line and the name after it, or None if age cannot encrypt to it."""
    found = LINE.fullmatch(text.strip())
    if found is None or not text.strip().isprintable():
        return None
    key = " ".join(found[1].split())
    try:
        pyrage.encrypt(b"", [for_age(key)])
    except (pyrage.RecipientError, pyrage.EncryptError):
        return None
    return key, found[2] or ""
