"""Show the monthly and yearly archives that docker/backup/archives/collector.py reports."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from pathlib import PurePosixPath

from rich.table import Table

from citadelle.backup.repository import Repository, format_time
from citadelle.base.numbers import size
from citadelle.base.progress import plain, printable, table
from citadelle.model.settings import Settings
from citadelle.shared.repository_records import ArchiveRow, MissingRow


def as_table(repository: Repository, settings: Settings) -> Table:
    """Return the stored archives as an 80-column table."""
    grid = table("Archives", "Base", "Instant", "Taille", "Expire le", "État", numbers=("Taille",))
    for archive in repository.archives:
        if instant := archive["instant"]:
            moment = format_time(datetime.fromisoformat(instant), settings)
        else:
            moment = archive["period"]
        expires = archive["expires"]
        grid.add_row(
            plain(archive["database"]),
            moment,
            size(archive["size"]) if archive["size"] else "",
            "/".join(reversed(expires.split("-"))) if expires else "sans règle",
            "[red]abîmée[/]" if archive["damage"] else "saine",
        )
    grid.caption = "--json donne le chemin de chaque fichier."
    grid.caption_justify = "left"
    return grid


def notes(repository: Repository) -> Iterator[str]:
    """Yield, in French, the missing archives that call for no action."""
    for archive in repository.missing_archives:
        if not archive["late"]:
            yield f"L'{_missing(archive)}."


def warnings(repository: Repository | None) -> Iterator[str]:
    """Yield, in French, the archives that are damaged or overdue."""
    if repository is None:
        return
    yield from damage_warnings(repository)
    for archive in repository.missing_archives:
        if archive["late"]:
            yield f"l'{_missing(archive)} : voir docs/alertes.md, ArchiveManquante"


def damage_warnings(repository: Repository) -> Iterator[str]:
    """Yield, in French, the archives that are known to be damaged."""
    for archive in repository.archives:
        if archive["damage"]:
            folder = PurePosixPath(archive["path"]).parent.name
            yield (
                f"l'{_named(archive)} est abîmée ({archive['damage']}) : "
                f"« invoke backup.fetch --repair » reprend {folder} "
                "d'une copie SFTP ou S3 ; sans copie, voir docs/sauvegardes.md"
            )


def _named(archive: ArchiveRow | MissingRow) -> str:
    return f"archive {archive['period']} de « {printable(archive['database'])} »"


def _missing(archive: MissingRow) -> str:
    if archive["lost"]:
        return f"{_named(archive)} manque, et cette période ne se restaure plus"
    if archive["error"]:
        return (
            f"{_named(archive)} a échoué ({printable(archive['error'])}), et sera réessayée ; "
            "d'ici là, ses sauvegardes n'expirent pas"
        )
    return f"{_named(archive)} {'est en retard' if archive['late'] else 'est à venir'}"
