"""What each kind of client felt under the mixed workload, and the verdict on the cluster."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from citadelle.base import progress
from citadelle.base.numbers import amount, count
from citadelle.base.progress import console, plain


@dataclass(frozen=True)
class ClientReport:
    """One kind of client; ``errors`` and their first ``messages`` are by class.

    ``lost`` counts commits that were acknowledged and are missing; None when not looked for.
    """

    name: str
    title: str
    completed: int
    longest_wait_seconds: float
    errors: Mapping[str, int]
    messages: Mapping[str, str]
    lost: int | None


@dataclass(frozen=True)
class MixedReport:
    """One run; each tuple of texts says what is wrong, in French.

    ``unread``: why commits could not be looked for. ``archive`` is None without a repository.
    """

    clients: tuple[ClientReport, ...]
    unread: tuple[str, ...]
    replication: tuple[str, ...]
    archive: tuple[str, ...] | None

    def problems(self, *, may_lose: bool = False) -> list[str]:
        """Return the verdict: empty when it holds. Clients' errors are reported, not judged."""
        lost = [f"{c.title} : commits acquittés perdus : {c.lost}" for c in self.clients if c.lost]
        return [*([] if may_lose else lost), *self.unread, *self.replication, *(self.archive or ())]

    def summary(self) -> str:
        """Return the state of replication and of the archive in one line."""
        replicas = "en défaut" if self.replication else "tous en streaming et à jour"
        archive = "en défaut" if self.archive else "aucun nouveau trou"
        archive = "non vérifiée, aucun dépôt" if self.archive is None else archive
        return f"Réplicas : {replicas}. Archive du WAL : {archive}."

    def show(self, title: str = "Charge mixte") -> None:
        """Print a row for each kind of client, then its errors."""
        numbers = ("Terminés", "Erreurs", "Attente max (s)", "Commits perdus")
        grid = progress.table(title, "Client", *numbers, numbers=numbers)
        for c in self.clients:
            felt = (count(sum(c.errors.values())), amount(c.longest_wait_seconds))
            grid.add_row(c.title, count(c.completed), *felt, "–" if c.lost is None else str(c.lost))
        console.print(grid)
        for c in self.clients:
            for name, number in c.errors.items():
                said = plain(f"{c.title}, {name} × {number} : {c.messages[name]}")
                console.print(f"[yellow]![/] {said}")
        console.print(self.summary())
