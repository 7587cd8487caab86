"""Name the pgBackRest stanza that a backup key opens, and read the list of BACKUP_OTHER_KEYS.

A key from a rotation begins with the name of its stanza, so that the two cannot be separated.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import quote, unquote

from citadelle.model.parsing import passwords, variables
from citadelle.model.parsing.variables import Secret
from citadelle.shared.repository_layout import ROTATED_FORMAT, ROTATED_PATTERN, STANZA

CURRENT, OTHERS = "BACKUP_KEY", "BACKUP_OTHER_KEYS"
ROTATED = re.compile(rf"({ROTATED_PATTERN})\.[A-Za-z0-9]{{32}}")


def stanza(key: Secret) -> str:
    """Return the stanza that a key opens; the names sort by age."""
    found = ROTATED.fullmatch(key.reveal())
    return found[1] if found else STANZA


def created(name: str) -> datetime | None:
    """Return when the key of a stanza was drawn; None for the cluster's first key."""
    return None if name == STANZA else datetime.strptime(name, ROTATED_FORMAT).replace(tzinfo=UTC)


def next_stanza(taken: Iterable[str]) -> str:
    """Return a name that sorts after all of these, even if this machine's clock is behind."""
    later = (date + timedelta(seconds=1) for date in map(created, taken) if date)
    return max([datetime.now(UTC), *later]).strftime(ROTATED_FORMAT)


def split(value: Secret | None) -> dict[str, Secret]:
    """Return the keys of BACKUP_OTHER_KEYS by stanza."""
    keys = (Secret(unquote(one)) for one in variables.listed(value.reveal() if value else ""))
    return {stanza(key): key for key in keys}


def as_variables(keys: Mapping[str, Secret], current: str) -> dict[str, str]:
    """Return the two variables. The list is URL-encoded, since a first key may hold a comma."""
    others = (quote(keys[name].reveal(), safe="") for name in sorted(keys) if name != current)
    return {CURRENT: keys[current].reveal(), OTHERS: ",".join(others)}


def other_keys() -> Any:  # noqa: ANN401  # a dataclass field
    """Return the field of BACKUP_OTHER_KEYS; it is None when the list is empty."""

    def parse(value: str) -> Secret | None:
        keys = split(Secret(value))
        for key in keys.values():
            passwords.check(key.reveal(), bcrypt=False, patroni_role=False)
        if len(keys) != len(variables.listed(value)):
            raise ValueError("deux clés pour un même dépôt : reprenez cette ligne du coffre")
        return Secret(value) if keys else None

    return variables.kind("keys", parse, verbatim=True)
