"""Load ``config/audit/ecarts.yml``, where a site lists the failures that it accepts.

A deviation that no longer covers a failure is reported too, so that the file stays accurate.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Any

import yaml

from citadelle.audit.limits import LIMITS, KnownLimit
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import SITE

FILE = Path("config/audit/ecarts.yml")
# These are the required keys of an entry, with the type that YAML gives each.
KEYS = {
    "controle": str,
    "justification": str,
    "relu_par": str,
    "le": date,
    "revoir_avant": date,
}
OPTIONAL = {"selon_la_machine": bool, "sur_une_machine": bool}
# Releases up to 1.3.0 shipped the known limits in that file, with this reviewer and these dates.
# A site that edited or copied the file still has those entries, which nobody there accepted.
SHIPPED_REVIEWER = "responsable du projet"
SHIPPED_DATES = {
    "CT-24": ("2026-12-31", "2027-06-30"),
    "LI-04": ("2026-11-22", "2027-05-22"),
    "LI-05": ("2026-11-22", "2027-11-22"),
    "LI-07": ("2026-11-22", "2027-02-22"),
    "LI-08": ("2026-11-22", "2027-11-22"),
    "LI-09": ("2026-11-22", "2027-11-22"),
    "LI-10": ("2026-11-22", "2027-11-22"),
    "LI-11": ("2026-11-22", "2027-11-22"),
    "LI-12": ("2026-11-22", "2027-05-22"),
    "LI-13": ("2026-11-22", "2027-05-22"),
    "LI-14": ("2026-11-22", "2027-05-22"),
    "LI-15": ("2026-12-17", "2027-06-17"),
}


@dataclass(frozen=True)
class Deviation:
    """One accepted failure, which expires on the day ``until``.

    ``varies`` means that the control may pass on some machines without making the entry stale.
    ``one_machine`` limits the entry to clusters that run on a single machine.
    """

    identifier: str
    justification: str
    reviewer: str
    reviewed: date
    until: date
    varies: bool = False
    one_machine: bool = False

    def covers(self, today: date) -> bool:
        """Return whether the review is valid on that day."""
        return self.reviewed <= today < self.until


# This maps a control to the reason why its failure does not fail the audit.
Exemptions = Mapping[str, Deviation | KnownLimit]


def exemptions(home: Path = SITE, *, several: bool = False) -> Exemptions:
    """Return the known limits and the site's deviations, which replace those of the same control.

    The file of a checkout applies to all its homes, and a home's own file takes precedence.
    """
    found: dict[str, Deviation | KnownLimit] = dict(LIMITS)
    for file in dict.fromkeys((SITE / FILE, home / FILE)):
        if file.exists():
            found |= {name: one for name, one in load(file).items() if not _was_shipped(one)}
    return {name: one for name, one in found.items() if not (several and one.one_machine)}


def _was_shipped(entry: Deviation) -> bool:
    """Return whether an entry still has the reviewer, dates and scope that a release gave it."""
    return (
        entry.reviewer == SHIPPED_REVIEWER
        and (str(entry.reviewed), str(entry.until)) == SHIPPED_DATES.get(entry.identifier)
        and entry.one_machine == LIMITS[entry.identifier].one_machine
    )


def load(file: Path) -> dict[str, Deviation]:
    """Return the deviations by control.

    Raises:
        CitadelleError: with every problem of the file, one line each.
    """
    try:
        entries = yaml.safe_load(file.read_text(encoding="utf-8")) or []
    except (OSError, ValueError, yaml.YAMLError) as error:  # ValueError: a bad date or encoding
        raise CitadelleError(f"{file.name} illisible : {error}") from None
    if not isinstance(entries, list):
        raise CitadelleError(f"{file.name} : attendu une liste d'écarts")
    problems = [problem for entry in entries for problem in _problems(entry)]
    count = Counter(str(e.get("controle")) for e in entries if isinstance(e, Mapping))
    problems += [f"{name} : écart écrit {n} fois" for name, n in count.items() if n > 1]
    if problems:
        raise CitadelleError("\n".join(f"{file.name} : {problem}" for problem in problems))
    return {entry["controle"]: _deviation(entry) for entry in entries}


def _problems(entry: object) -> Iterator[str]:
    if not isinstance(entry, Mapping):
        yield f"« {entry} » n'est pas un écart"
        return
    name = entry.get("controle", "?")
    for key in set(entry) - {*KEYS, *OPTIONAL}:
        yield f"{name} : clé inconnue « {key} »"
    for key, kind in KEYS.items():
        if key not in entry:
            yield f"{name} : « {key} » manque"
        # The type must be exact: a datetime is also a date, but cannot be compared with one.
        elif type(entry[key]) is not kind or not str(entry[key]).strip():
            yield f"{name} : « {key} » illisible"
    for key, kind in OPTIONAL.items():
        if not isinstance(entry.get(key, False), kind):
            yield f"{name} : « {key} » vaut true ou false"


def _deviation(entry: Mapping[str, Any]) -> Deviation:
    return Deviation(
        entry["controle"],
        entry["justification"].strip(),
        entry["relu_par"],
        entry["le"],
        entry["revoir_avant"],
        entry.get("selon_la_machine", False),
        entry.get("sur_une_machine", False),
    )


def stale(
    deviations: Mapping[str, Deviation], passed: Mapping[str, bool], today: date
) -> Iterator[str]:
    """Yield, in French, each deviation that must be removed or reviewed again.

    ``passed`` maps every known control to whether it passed.
    """
    for name, deviation in deviations.items():
        if passed.get(name) and deviation.varies:
            continue
        if name not in passed:
            yield f"{name} : aucun contrôle de ce nom"
        elif passed[name]:
            yield f"{name} : le contrôle est conforme, retirez l'écart"
        if not deviation.covers(today):
            yield f"{name} : relu le {deviation.reviewed}, à revoir avant le {deviation.until}"
