"""Record a major upgrade of PostgreSQL on the workstation, until it is kept or rolled back."""

from __future__ import annotations

import dataclasses
import json
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.settings.majors import MAJORS
from citadelle.shared.data_paths import DATA

# One node keeps the data of the former version in this folder, for a rollback.
FORMER = f"{DATA}/avant-version"
# Data are moved to this folder of the volume before they are deleted.
TRASH = f"{DATA}/a-jeter"
FIXED = {number: major.fixed for number, major in MAJORS.items()}


class Stage(StrEnum):
    """The stages of an upgrade; the values are stored."""

    FORTH = "en cours"
    # The new version serves; something is left to do.
    AHEAD = "à finir"
    # The upgrade is complete, and the old data are kept for a rollback.
    KEPT = "faite"
    BACK = "retour en cours"
    # The former version serves again; something is left to do.
    UNDONE = "retour à finir"


@dataclass(frozen=True)
class Change:
    """An upgrade from one major version to another; ``at`` is ISO 8601 in UTC."""

    before: str
    to: str
    node: str  # the node whose files pg_upgrade converts
    kept: str  # the node that keeps the old files
    at: str
    stage: Stage = Stage.FORTH

    @property
    def moment(self) -> datetime:
        """When the change began: the former version's data end a moment later."""
        return datetime.fromisoformat(self.at)

    @property
    def command(self) -> str:
        """The command that resumes the upgrade, or ends it once the new version serves."""
        if self.stage is Stage.KEPT:
            return "invoke upgrade --keep"
        forward = self.stage in (Stage.FORTH, Stage.AHEAD)
        return f"invoke upgrade --to {self.to}" if forward else "invoke upgrade --back"

    @property
    def message(self) -> str:
        """What is left to do, in French."""
        if self.stage is not Stage.KEPT:
            return f"Changement de version interrompu : « {self.command} » le reprend."
        return (
            f"retour à PostgreSQL {self.before} possible, aux données du {self.moment:%d/%m/%Y} "
            f"que garde {self.kept} : « invoke upgrade --back » y revient, « --keep » y renonce "
            "pour toujours"
        )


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
    """Return the upgrade in progress, if any; CitadelleError when its file is not readable."""
    try:
        values = json.loads(home.upgrade.read_text())
        return Change(**values | {"stage": Stage(values["stage"])})
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError) as error:
        raise CitadelleError(f"{home.upgrade} illisible ({error}) : remettez-le.") from None


def save(home: Home, change: Change) -> None:
    """Write the record atomically."""
    text = json.dumps(dataclasses.asdict(change), indent=2) + "\n"
    files.replace(home.upgrade, text.encode())


def forget(home: Home) -> None:
    """Remove the record, when the upgrade has ended or its cluster is destroyed."""
    home.upgrade.unlink(missing_ok=True)
