"""Keep out of ``databases.yml`` the settings that may hold an application's key.

The file says ``app.jwt_secret: {secret: NAME}``, and the value is in ``build/reglages/NAME``, which
is encrypted, shared and put in the vault like the other secret files. PostgreSQL gives it to the
sessions from a delivered file, and its catalog never holds it.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

FOLDER, KEY = "build/reglages", "secret"
DELIVERED_FILE = "settings.secret"
FILE_NAME = r"(?!.*\.partial$)[A-Za-z0-9][A-Za-z0-9_.-]{0,199}"
KEY_NAME = re.compile(
    r"secret|pass|pwd|key|token|jeton|conninfo|credential|salt|pepper"
    r"|(?:^|[._])(?:cle|clef|mdp|sel|dsn)(?:_|$)"
)
# Whatever its name, a long word may be a key, and so may an address with a password.
KEY_VALUE = re.compile(r"\S{16,}|.*password=.*", re.DOTALL)
MASK = re.compile(r"\(secret [0-9a-f]{8}\)")


class SecretSetting(str):
    """A setting's value, whose text is a mask: plans, records and messages cannot show it."""

    file: str
    value: str

    @classmethod
    def of(cls, file: str, value: str) -> SecretSetting:
        """Return the setting whose value is in a file of ``FOLDER``."""
        found = cls(masked(value))
        found.file, found.value = file, value
        return found


class SessionSetting(NamedTuple):
    """A value in clear for an account's sessions in a database; an empty name stands for all."""

    database: str
    account: str
    name: str
    value: str


def delivered(settings: Iterable[SessionSetting]) -> bytes:
    """Return the file that docker/extension/secret_settings.c reads."""
    return "".join(f"{field}\0" for setting in settings for field in setting).encode()


def masked(value: str) -> str:
    """Return the text that stands for a secret value, and changes with it."""
    return f"(secret {hashlib.sha256(value.encode()).hexdigest()[:8]})"


def revealed(value: str) -> str:
    """Return the value that PostgreSQL must receive."""
    return value.value if isinstance(value, SecretSetting) else value


def may_hold_key(name: str, value: str) -> bool:
    """Tell whether a setting may be a secret; PostgreSQL's own settings have no dot in the name."""
    suspect = (
        "." in name and value and (KEY_NAME.search(name.lower()) or KEY_VALUE.fullmatch(value))
    )
    return isinstance(value, SecretSetting) or bool(suspect)


def protected(kind: str, holder: str, settings: Mapping[str, str]) -> dict[str, str]:
    """Return the settings of a database or a role, with a file for each that may hold a key."""

    def file(name: str) -> str:
        whole = f"{kind}.{holder}.{name}"
        if re.fullmatch(FILE_NAME, whole) and "." not in holder:
            return whole
        digest = hashlib.sha256(repr((holder, name)).encode()).hexdigest()[:8]
        return f"{re.sub(r'[^A-Za-z0-9_.-]', '_', whole)[:150]}-{digest}"

    return {
        name: SecretSetting.of(file(name), revealed(value)) if may_hold_key(name, value) else value
        for name, value in settings.items()
    }
