"""Write the audit report as a self-contained, printable HTML page and as JSON."""

from __future__ import annotations

from dataclasses import asdict
from itertools import groupby
from pathlib import Path

from citadelle.audit.runner import FAILURES, Report, State
from citadelle.base import pages
from citadelle.base.numbers import quantity
from citadelle.base.pages import REPORTS, Head

STEM = "audit"
# The report lists what a reader might expect the audit to cover, but it does not.
NOT_LOOKED_AT = (
    "la machine qui porte les conteneurs, son noyau, le moteur Docker et leurs réglages",
    "le poste et les habitudes de l'exploitant, la sauvegarde de build/pki et de .env",
    "le code et les requêtes des applications, les droits donnés hors de ce dépôt",
    "les failles encore inconnues, et celles publiées après la date de ce rapport",
    "la force des mots de passe choisis à la main au-delà de ce que .env impose",
    "les paquets qui circulent : « invoke prove.wire » les capture et les classe",
    "la résistance aux pannes et aux surcharges : d'autres tests la montrent",
)


def write(report: Report, folder: Path = REPORTS) -> Path:
    """Write the page and the JSON into a folder and return the page's path."""
    return pages.write(folder, STEM, as_html(report), as_json(report))


def as_json(report: Report) -> dict[str, object]:
    """Return the report as data for the JSON file, where dates are written in ISO 8601."""
    return asdict(report) | {"counts": report.counts, "failed": report.failed}


def as_html(report: Report) -> str:
    """Return the report as a page with no script, link or external resource."""
    decisions = [verdict for verdict in report.verdicts if verdict.state in FAILURES]
    asked = len(decisions) + len(report.stale)
    head = Head(
        title="audit",
        date=report.date,
        kept=not report.failed,
        verdict=f"{quantity(len(report.verdicts), 'contrôle')} du cluster en marche, "
        + (f"{quantity(asked, 'point')} à décider." if asked else "aucun point à décider."),
        cluster=report.cluster,
    )
    return pages.render(
        "audit/report.html.j2",
        head,
        report=report,
        decisions=decisions,
        areas=[(area, list(rows)) for area, rows in groupby(report.verdicts, lambda v: v.area)],
        states=State,
        not_looked_at=NOT_LOOKED_AT,
    )
