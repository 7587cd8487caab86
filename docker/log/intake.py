"""Move each container's spool into the journal, keep that in bounds, and count refused logins."""

from __future__ import annotations

import configparser
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from log import journal, removed
from log.journal import Journal
from log.spool import Spool

from citadelle.shared.log_paths import REMOVED

PRUNE_SECONDS = 600.0
# The node's exporter serves this file (docker/watch/measure).
METRICS, METRIC = "logins.prom", "citadelle_refused_logins_total"


class Intake:
    """The containers of one keeper, by name with their program.

    A failure is reported and tried again: it must stop neither the others nor PostgreSQL's log.
    """

    def __init__(
        self,
        spools: Path,
        root: Path,
        sources: Mapping[str, str],
        settings: configparser.SectionProxy,
        say: Callable[[str], None],
    ) -> None:
        self.root, self.say = root, say
        self.days, self.size = settings.getint("days", 0), settings.getint("each_mib", 0) << 20
        self.sources = {
            name: (Spool(spools / name / "output"), Journal(root / name, program, self.size))
            for name, program in sources.items()
        }
        # A node's own name counts for its PostgreSQL: Patroni's refusals are seen by the gateway.
        self.denied = Counter(dict.fromkeys(sources, 0))
        self.published: dict[str, int] = {}
        self.failures: dict[str, str] = {}
        self.pruned_at = float("-inf")

    def turn(self) -> bool:
        """Take a batch from each container; tell whether more is waiting."""
        more = False
        for name, (spool, kept) in self.sources.items():
            with self._reported(name):
                last, before = kept.name, kept.denied
                more |= spool.pump(kept.store)
                if kept.denied != before:
                    self.denied[name] += kept.denied - before
                if kept.name != last:
                    self._prune(kept.directory)
        if time.monotonic() - self.pruned_at > PRUNE_SECONDS:
            self.pruned_at = time.monotonic()
            self.published = {}  # the monitoring takes an old file for a stopped keeper
            for directory in journal.directories(self.root):
                with self._reported(f"{directory.name}/"):
                    self._prune(directory)
            with self._reported(f"{REMOVED}/"):
                self._expire_removed()
        if (counts := dict(self.denied)) != self.published:
            with self._reported(METRICS):
                self._publish(counts)
        return more

    def _prune(self, directory: Path) -> None:
        for words in journal.bound(directory, self.days, self.size):
            self.say(words)

    def _expire_removed(self) -> None:
        for directory in removed.directories(self.root):
            for words in removed.expire(directory, self.days):
                self.say(words)

    def _publish(self, counts: dict[str, int]) -> None:
        lines = [f'{METRIC}{{entry="{name}"}} {count}\n' for name, count in counts.items()]
        part = self.root / f"{METRICS}.part"
        part.write_text("".join([f"# TYPE {METRIC} counter\n", *lines]))
        part.rename(self.root / METRICS)
        self.published = counts

    @contextmanager
    def _reported(self, name: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if self.failures.get(name) != str(error):
                self.say(f"Journal de {name} : {error}. Ses lignes attendent.")
            self.failures[name] = str(error)
        else:
            self.failures.pop(name, None)
