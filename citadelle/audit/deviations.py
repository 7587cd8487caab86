"""Load ``config/audit/ecarts.yml``, where a site lists the failures that it accepts.

A deviation that no longer covers a failure is reported too, so that the file stays accurate.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import date
from pathlib import Path

from yaml import MappingNode, Node, ScalarNode

from citadelle.audit.limits import LIMITS, KnownLimit
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import SITE
from citadelle.model.env.migration import kept_files
from citadelle.model.parsing import spelling, text_files, timestamps, yaml_files
from citadelle.model.parsing.yaml_files import scalar_of

FILE = Path("config/audit/ecarts.yml")
LARGEST_BYTES = 256 * text_files.KIB
REQUIRED = ("controle", "justification", "relu_par", "le", "revoir_avant")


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
    return kept_files.is_shipped_deviation(
        entry.identifier, entry.reviewer, entry.reviewed, entry.until, one_machine=entry.one_machine
    )


def load(file: Path) -> dict[str, Deviation]:
    """Return the deviations by control.

    Raises:
        CitadelleError: with every problem of the file, one line each.
    """
    reader = _Reader(file.name)
    try:
        root = reader.root(yaml_files.read_text(file, LARGEST_BYTES))
    except OSError as error:
        raise CitadelleError(f"{file} illisible ({error.strerror}).") from None
    found: dict[str, Deviation] = {}
    for entry in yaml_files.items(root) if root else ():
        if deviation := reader.deviation(entry):
            if deviation.identifier in found:
                text = f"{deviation.identifier} : écart écrit 2 fois, gardez-en un"
                reader.report(yaml_files.line(entry), text)
            found[deviation.identifier] = deviation
    reader.raise_problems()
    return found


class _Reader(yaml_files.Reader):
    """A parser of ``ecarts.yml``."""

    def deviation(self, entry: Node) -> Deviation | None:
        """Parse one entry; None if it has a problem."""
        line = yaml_files.line(entry)
        earlier_problems = len(self.problems)
        if not isinstance(entry, MappingNode):
            self.report(line, "ce n'est pas un écart : attendu « - controle: … », puis ses clés")
            return None
        found = self.fields(
            entry,
            {
                "controle": scalar_of(lambda name: spelling.plain(name).upper()),
                "justification": _sentence,
                "relu_par": _sentence,
                "le": scalar_of(timestamps.parse_day),
                "revoir_avant": scalar_of(timestamps.parse_day),
                "selon_la_machine": scalar_of(spelling.parse_yes),
                "sur_une_machine": scalar_of(spelling.parse_yes),
            },
        )
        if len(self.problems) > earlier_problems:
            return None
        if missing := [key for key in REQUIRED if not found.get(key)]:
            for key in missing:
                self.report(line, f"{found.get('controle', 'écart')} : « {key} » manque")
            return None
        return Deviation(
            found["controle"],
            found["justification"],
            found["relu_par"],
            found["le"],
            found["revoir_avant"],
            found.get("selon_la_machine", False),
            found.get("sur_une_machine", False),
        )


def _sentence(node: Node) -> str:
    """Return a text with the quotation marks that it may begin and end with."""
    if not isinstance(node, ScalarNode):
        reason = "un texte attendu : mettez-le tout entier entre guillemets"
        raise yaml_files.InvalidError(yaml_files.line(node), reason)
    return str(node.value).strip()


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
