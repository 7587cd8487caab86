"""Encrypt and decrypt the secret values of ``.env``.

An encrypted value is ``age:`` and an age file in base64. That file holds ``NAME=value``, so a value
that was pasted on another variable's line is refused.
"""

from __future__ import annotations

import base64
import binascii
import re

from citadelle.model.env.keyring import Form, Keyring
from citadelle.model.settings import FIELDS
from citadelle.shared.dumps import AGE_HEADER

MARK = "age:"
# No password of an earlier release starts with all of this, though one may start with MARK.
START = MARK + base64.b64encode(AGE_HEADER).decode()
# What is left of an encrypted value whose start was damaged: the shortest has 280 characters.
REMAINS = re.compile(rf"^{MARK}|[A-Za-z0-9+/]{{200}}")
VARIABLES = tuple(name for name, one in FIELDS.items() if "Secret" in str(one.type))
# This URL is a secret only if it holds a password.
MIRROR = "DEBIAN_MIRROR"
NO_URL = re.compile(r"(?:a?g?e?:)?[A-Za-z0-9+/=]+|age:.*")


def is_secret(name: str, value: str) -> bool:
    """Tell whether a value must be encrypted; an empty one, or a webhook's « / », hides nothing."""
    if name == MIRROR:
        return "@" in value
    return name in VARIABLES and value.strip() not in ("", "/")


def is_encrypted(value: str) -> bool:
    """Tell whether a value starts as an encrypted one does."""
    return value.startswith(START)


def encrypt(keyring: Keyring, name: str, value: str) -> str:
    """Return the text to write after ``NAME=``."""
    if not is_secret(name, value):
        return value
    return MARK + base64.b64encode(keyring.encrypt(f"{name}={value}".encode())).decode()


def decrypt(keyring: Keyring, name: str, stored: str) -> tuple[str, Form]:
    """Return a variable's value and its form; raise ValueError, in French, if it is unreadable."""
    if not is_encrypted(stored):
        cut = name in VARIABLES and REMAINS.search(stored)
        cut = cut or (name == MIRROR and NO_URL.fullmatch(stored.strip()))
        if cut and not keyring.accepts(Form.CLEAR):
            raise ValueError("valeur chiffrée abîmée")
        return stored, Form.CLEAR if is_secret(name, stored) else Form.CURRENT
    try:
        found = keyring.decrypt(base64.b64decode(stored.removeprefix(MARK), validate=True))
    except (binascii.Error, ValueError):
        found = None
    if found is None:
        raise ValueError("valeur chiffrée abîmée, ou venue d'un autre dossier")
    owner, _, value = found[0].decode().partition("=")
    if owner != name:
        raise ValueError(f"c'est la valeur chiffrée de {owner}")
    return value, found[1]
