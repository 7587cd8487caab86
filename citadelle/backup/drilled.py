"""Report the date and the result of the last restore drill."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from citadelle.backup.repository import Repository
from citadelle.base.numbers import duration

# A drill is overdue after a month, by which time operators have forgotten the procedure.
DRILL_OVERDUE = timedelta(days=31)
DRILL_ADVICE = "« invoke drill.restore »"


def drill_summary(repository: Repository | None) -> str:
    """Return, in French, the date and the duration of the last restore drill."""
    if repository is None or repository.drill is None:
        return "premières sauvegardes : à essayer dans le mois"
    drill = repository.drill
    took = f" en {duration(drill.seconds)}" if drill.seconds else ""
    return f"essai du {drill.date:%d/%m/%Y} : tout est revenu{took}"


def drill_warnings(repository: Repository | None) -> Iterator[str]:
    """Yield a warning, in French, if the last restore drill failed or is overdue."""
    if repository is None or not repository.backups:
        return
    drill = repository.drill
    last = drill.date if drill else repository.since
    if drill and drill.problems:
        yield f"le dernier essai de restauration a échoué ({drill.problems[0]}) : {DRILL_ADVICE}"
    elif last and (age := datetime.now(UTC) - last) > DRILL_OVERDUE:
        yield f"aucun essai de restauration depuis {age.days} jours : {DRILL_ADVICE}"
