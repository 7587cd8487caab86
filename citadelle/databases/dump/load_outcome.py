"""The result of a load, as a command prints it and as an interrupted one finds it again."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from citadelle.base.numbers import count
from citadelle.databases import comparison
from citadelle.databases.dump.load_state import StoredOutcome


@dataclass(frozen=True)
class Outcome:
    """The result of a load; ``notes`` say, in French, what was changed from the source."""

    relations: int
    rows: int
    notes: Sequence[str] = ()
    # None when there is no source to compare with.
    differences: Sequence[str] | None = None
    # Says what was skipped on request, and names the file that holds it.
    skipped: str = ""
    compared: str = ""
    unchecked: Sequence[str] = ()

    @property
    def verdict(self) -> str:
        """The result of the comparison, if there was one."""
        if self.differences is None:
            return ""
        return comparison.verdict(self.differences, self.compared, self.unchecked)

    def stored(self) -> StoredOutcome:
        """Return the record from which an interrupted command gets this outcome back."""
        return StoredOutcome(
            relations=self.relations,
            rows=self.rows,
            notes=self.notes,
            differences=self.differences,
            skipped=self.skipped,
            compared=self.compared,
            unchecked=self.unchecked,
        )

    def shown(self, name: str) -> str:
        """Return the summary that a command prints at the end."""
        rows = f" ; lignes copiées : {count(self.rows)}" if self.rows else ""  # COPY rows only
        summary = (
            f"« {name} » est prête. Tables, vues et séquences : {count(self.relations)}{rows}."
        )
        return "\n".join(filter(None, (summary, self.verdict, self.skipped)))
