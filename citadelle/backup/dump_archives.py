"""Show the monthly and yearly archives that docker/backup/archives/collector.py reports."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from pathlib import PurePosixPath
from typing import Any

from rich.table import Table

from citadelle.backup.repository import Repository, format_time
from citadelle.base.numbers import size
from citadelle.base.progress import plain, printable, table
from citadelle.model.settings import Settings


def as_table(repository: Repository, settings: Settings) -> Table:
    """Return the stored archives as an 80-column table."""
    grid = table("Archives", "Base", "Instant", "Taille", "Expire le", "État", numbers=("Taille",))
    for one in repository.archives:
        instant, expires = one["instant"], one["expires"]
        grid.add_row(
            plain(one["database"]),
            format_time(datetime.fromisoformat(instant), settings) if instant else one["period"],
            size(one["size"]) if one["size"] else "",
            "/".join(reversed(expires.split("-"))) if expires else "sans règle",
            "[red]abîmée[/]" if one["damage"] else "saine",
        )
    grid.caption, grid.caption_justify = "--json donne le chemin de chaque fichier.", "left"
    return grid


def notes(repository: Repository) -> Iterator[str]:
    """Yield, in French, the missing archives that call for no action."""
    for one in repository.missing_archives:
        if not one["late"]:
            yield f"L'{_missing(one)}."


def warnings(repository: Repository | None) -> Iterator[str]:
    """Yield, in French, the archives that are damaged or overdue."""
    if repository is None:
        return
    yield from damage_warnings(repository)
    for one in repository.missing_archives:
        if one["late"]:
            yield f"l'{_missing(one)} : voir docs/alertes.md, ArchiveManquante"


def damage_warnings(repository: Repository) -> Iterator[str]:
    """Yield, in French, the archives that are known to be damaged."""
    for one in repository.archives:
        if one["damage"]:
            folder = PurePosixPath(one["path"]).parent.name
            yield (
                f"l'{_named(one)} est abîmée ({one['damage']}) : "
                f"« invoke backup.fetch --repair » reprend {folder} "
                "d'une copie SFTP ou S3 ; sans copie, voir docs/archives.md"
            )


def _named(one: dict[str, Any]) -> str:
    return f"archive {one['period']} de « {printable(one['database'])} »"


def _missing(one: dict[str, Any]) -> str:
    if one["lost"]:
        return f"{_named(one)} manque, et cette période ne se restaure plus"
    if one["error"]:
        return f"{_named(one)} a échoué ({printable(one['error'])}), et sera réessayée"
    return f"{_named(one)} {'est en retard' if one['late'] else 'est à venir'}"
