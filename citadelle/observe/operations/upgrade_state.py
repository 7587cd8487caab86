"""A change of PostgreSQL's major version: under way, or done and still to be kept or undone."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home

# The oldest minor version with the corrections of November 2026: 47 flaws (Debian's changelog of
# 17.12-0+deb13u1). Of 18 it is supposed to be the one after August's 18.6, Debian's latest so far,
# which also refuses to be told what 17.12 notes of its columns.
FIXED = {"17": 12, "18": 7}


class Stage(StrEnum):
    """How far it is."""

    FORTH = "en cours"
    # The new version serves; something is left to do.
    AHEAD = "à finir"
    # All is done; the data of before are there.
    KEPT = "faite"
    BACK = "retour en cours"
    # The former version serves again; something is left to do.
    UNDONE = "retour à finir"


@dataclass(frozen=True)
class Change:
    """From one version to another; ``at`` is ISO 8601 in UTC."""

    before: str
    to: str
    node: str  # whose files pg_upgrade works on
    kept: str  # who keeps those of before
    at: str
    stage: Stage = Stage.FORTH

    @property
    def moment(self) -> datetime:
        """When the change began: the former version's data end a moment later."""
        return datetime.fromisoformat(self.at)

    @property
    def again(self) -> str:
        """What takes it up again when it was interrupted, in French."""
        how = f"--to {self.to}" if self.stage in (Stage.FORTH, Stage.AHEAD) else "--back"
        return f"Changement de version interrompu : « invoke upgrade {how} » le reprend."


def flawed(version: str) -> str | None:
    """Return what « 18.6 » or « 18.6 (Debian 18.6-3) » lacks, in French, if anything."""
    major, minor = version.split(maxsplit=1)[0].split(".")
    if int(minor) >= FIXED[major]:
        return None
    return (
        f"PostgreSQL {major}.{minor} n'a pas les corrections de novembre 2026 (47 failles) : il "
        f"faut {major}.{FIXED[major]}"
    )


def load(home: Home) -> Change | None:
    """Return the one that is not over, if any; CitadelleError when its file is not readable."""
    try:
        values = json.loads(home.upgrade.read_text())
        return Change(**values | {"stage": Stage(values["stage"])})
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError) as error:
        raise CitadelleError(f"{home.upgrade} illisible ({error}) : remettez-le.") from None


def save(home: Home, change: Change) -> None:
    """Write it whole or not at all."""
    text = json.dumps(dataclasses.asdict(change), indent=2) + "\n"
    files.replace(home.upgrade, text.encode())


def forget(home: Home) -> None:
    """The change is over, or its cluster is no more."""
    home.upgrade.unlink(missing_ok=True)


def interrupted(home: Home) -> Iterator[str]:
    """Yield why nothing else may start PostgreSQL: its files are between two versions."""
    change = load(home)
    if change and change.stage in (Stage.FORTH, Stage.BACK):
        yield change.again


def warnings(home: Home) -> Iterator[str]:
    """Yield, in French, what is left to do: a way back takes room."""
    change = load(home)
    if change and change.stage is Stage.KEPT:
        yield (
            f"retour à PostgreSQL {change.before} possible, aux données du "
            f"{change.moment:%d/%m/%Y} que garde {change.kept} : « invoke upgrade --back » y "
            "revient, « --keep » y renonce pour toujours"
        )
    elif change:
        yield change.again
