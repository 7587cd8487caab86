"""Record a takeover by the remote site on the workstation, until the failback ends.

Each step observes the cluster before it acts. This record only says that a takeover is in progress,
since when, which restart policies the lost site's containers had, and what data loss was expected.
"""

from __future__ import annotations

import dataclasses
import json
from dataclasses import dataclass, field
from typing import Any

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home


@dataclass
class Takeover:
    """One takeover; times are ISO 8601 in UTC, ``steps`` seconds by title."""

    node: str
    lost: str  # datacentre
    started: str
    timeline: int
    foreseen: str  # the bound shown before the confirmation, in French
    since: float | None = None  # the same, in seconds since 1970
    until: float | None = None
    policies: dict[str, str] = field(default_factory=dict)  # restart policy by container
    out_of_reach: list[str] = field(default_factory=list)  # machines to stop by hand
    steps: dict[str, float] = field(default_factory=dict)
    recreated: bool = False  # etcd was rebuilt from the remote member; only a failback undoes it
    finished: str = ""

    def save(self, home: Home) -> None:
        """Write the record atomically."""
        text = json.dumps(dataclasses.asdict(self), ensure_ascii=False, indent=2) + "\n"
        files.replace(home.takeover, text.encode())


def load(home: Home) -> Takeover | None:
    """Return the takeover under way, if any; CitadelleError when its file is not readable."""
    try:
        values: dict[str, Any] = json.loads(home.takeover.read_text())
        return Takeover(**values)
    except FileNotFoundError:
        return None
    except (ValueError, TypeError) as error:
        raise CitadelleError(
            f"{home.takeover} illisible ({error}) : est-ce bien celui d'un « invoke dr.promote » ? "
            "Remettez-le d'une sauvegarde."
        ) from None


def forget(home: Home) -> None:
    """Remove the record, when the takeover has ended or its cluster is destroyed."""
    home.takeover.unlink(missing_ok=True)
