"""Describe the parts that an answer lacks."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from enum import Enum

# A start and an end, in seconds since the epoch.
Period = tuple[float, float]


class Cause(Enum):
    """Why a part is missing; each sentence may name a subject."""

    SILENT = "{} ne répond pas"
    UNREADABLE = "les journaux n'ont pas pu être lus (« invoke status »)"
    NO_JOURNAL = "les refus des entrées ne sont pas encore gardés (« invoke certs up »)"
    NO_LOG = "aucun journal ne remonte jusque-là : il a expiré (LOG_DAYS), ou a été perdu"
    NO_CLUSTER = "le cluster n'existait pas"
    EXPIRED = "le journal a expiré (LOG_DAYS)"
    LOST = "le journal a été supprimé pour tenir dans LOG_MAX_MB"
    TRIMMED = "des refus et des connexions ont été effacés pour tenir dans LOG_MAX_MB"
    MISSING = "le journal a disparu"
    PRUNED = "le journal a été réduit pendant la recherche : relancez-la"
    FULL = "le disque des journaux était plein"
    JOURNAL_FULL = "le disque de Docker était plein, et des refus ont pu être perdus"
    TORN = "des lignes n'ont pas été écrites (disque plein ou coupure)"
    CRASH = "la machine s'est arrêtée brutalement, et a pu perdre ses dernières lignes"
    UNRECORDED = "le nœud ne relevait pas encore ce qu'il traçait, ni ce que perdait son journal"
    UNCHECKED = "le moniteur n'a pas pu relever ce qui était tracé"
    REVOKED = "la trace de {} a été retirée puis remise, ou ses données restaurées"
    UNTRACED = "{} n'étaient pas tracées (docs/trace.md#ce-qui-est-tracé)"
    UNTRACED_CALLS = "les appels de fonctions n'étaient pas tracés (TRACE_READS)"
    UNKNOWN = "{} n'est pas une table tracée : vérifiez son nom, et TRACE_READS ou databases.yml"


@dataclass(frozen=True)
class Gap:
    """A period for which some nodes, or else the whole cluster, may lack events."""

    cause: Cause
    start: float
    end: float
    nodes: tuple[str, ...] = ()
    subject: str = ""

    @property
    def reason(self) -> str:
        """The cause, as a French sentence."""
        return self.cause.value.format(self.subject)

    def __str__(self) -> str:
        where = f", sur {', '.join(self.nodes)}" if self.nodes else ""
        return f"{format_period(self.start, self.end)}{where} : {self.reason}"


def format_time(seconds: float) -> str:
    """Return a time in French, in this machine's time zone."""
    return f"{datetime.fromtimestamp(seconds, UTC).astimezone():%d/%m/%Y %H:%M:%S}"


def format_period(start: float, end: float) -> str:
    """Return a period in French."""
    return f"du {format_time(start)} au {format_time(end)}"


def merge(gaps: Iterable[Gap], period: Period) -> list[Gap]:
    """Return the gaps within a period, in order; those of one cause that overlap become one."""
    since, until = period
    inside = (gap for gap in gaps if gap.start < until and since < gap.end and gap.start <= gap.end)
    merged: dict[tuple[Cause, str], list[Gap]] = {}
    for gap in sorted(inside, key=lambda gap: gap.start):
        alike = merged.setdefault((gap.cause, gap.subject), [])
        end = min(gap.end, until)
        if alike and gap.start <= alike[-1].end:
            nodes = tuple(sorted({*alike[-1].nodes, *gap.nodes}))
            alike[-1] = replace(alike[-1], end=max(end, alike[-1].end), nodes=nodes)
        else:
            alike.append(replace(gap, start=max(gap.start, since), end=end))
    return sorted((gap for alike in merged.values() for gap in alike), key=lambda gap: gap.start)


def uncovered(period: Period, covered: Iterable[Period]) -> list[Period]:
    """Return the parts of a period that lie outside all the others."""
    start, end = period
    found = []
    for first, last in sorted(covered):
        if start < min(first, end):
            found.append((start, min(first, end)))
        start = max(start, last)
    if start < end:
        found.append((start, end))
    return found
