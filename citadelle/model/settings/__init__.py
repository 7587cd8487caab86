"""Define a cluster's typed, frozen settings; :mod:`citadelle.model.env.env_file` reads them.

Each field of :class:`Settings` is the variable of the same name in capitals, documented for
operators in ``.env.example``.
"""

from citadelle.model.settings.fields import (
    ALERT_SERVERS,
    ALWAYS_PRELOADED,
    FIELDS,
    FROZEN,
    KINDS,
    MAJOR,
    Settings,
)

__all__ = [
    "ALERT_SERVERS",
    "ALWAYS_PRELOADED",
    "FIELDS",
    "FROZEN",
    "KINDS",
    "MAJOR",
    "Settings",
]
