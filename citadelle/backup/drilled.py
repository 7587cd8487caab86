"""When a backup was last restored to see whether it is any good, and what came out of it."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from citadelle.backup.repository import Repository
from citadelle.base.numbers import duration

# A month of backups that nobody has tried is the time after which nobody remembers how.
OLD = timedelta(days=31)
ADVICE = "« invoke drill.restore »"


def summary(repository: Repository | None) -> str:
    """Return, in words, when the last one was."""
    if repository is None or repository.drill is None:
        return "premières sauvegardes : à essayer dans le mois"
    drill = repository.drill
    took = f" en {duration(drill.seconds)}" if drill.seconds else ""
    return f"essai du {drill.date:%d/%m/%Y} : tout est revenu{took}"


def warnings(repository: Repository | None) -> Iterator[str]:
    """Yield, in French, why nobody should count on the backups."""
    if repository is None or not repository.backups:
        return
    drill = repository.drill
    last = drill.date if drill else repository.since
    if drill and drill.problems:
        yield f"le dernier essai de restauration a échoué ({drill.problems[0]}) : {ADVICE}"
    elif last and (age := datetime.now(UTC) - last) > OLD:
        yield f"aucun essai de restauration depuis {age.days} jours : {ADVICE}"
