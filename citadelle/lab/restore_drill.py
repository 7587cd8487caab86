"""`invoke drill.restore`: restore the last backup, and measure the data loss and the duration.

Clients write and keep a ledger of their acknowledged writes. At an unprepared moment the cluster is
assumed to be lost: the repository, as it is then, must restore everything but the last seconds.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from uuid import UUID

from citadelle.backup import backups, repository
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal, duration, quantity
from citadelle.base.pages import REPORTS, Head
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, pgbackrest
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import labels
from citadelle.lab.load.ledger import Entry, WriteOutcome
from citadelle.lab.load.ledger_table import LedgerTable
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.lab.report import writer
from citadelle.model.cluster import Cluster
from citadelle.recovery.restore import target
from citadelle.recovery.restore.copies import REPLAYED, RESTORED, Copy
from citadelle.shared.data_paths import PGDATA

# The load is light, because the cluster goes on serving its applications.
LOAD = LoadPlan(threads=2, rate=50)
# A pool connects within this time.
FIRST_WRITE_SECONDS = 30.0
# The loss may be this many times BACKUP_ARCHIVE_SECONDS, because WAL also has to travel.
TOLERANCE = 2
# pg_amcheck reads the tables and indexes of every database.
AMCHECK = jobs.program_command("backup/restore/amcheck.py")
CHECK_SECONDS = 7 * 24 * 3600
SIZE = "SELECT sum(pg_database_size(oid)) FROM pg_database;"
ROWS = "SELECT client, sequence FROM public.citadelle_ledger WHERE run ="


@dataclass
class Drill:
    """The result of a drill; ``problems`` are in French, and empty when the restore is sound."""

    moment: datetime
    acknowledged: int
    loss_seconds: float = 0.0
    size: int = 0
    durations: list[tuple[str, float]] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    @property
    def serving_seconds(self) -> float:
        """The time from the start of the restore until the database serves."""
        return sum(seconds for title, seconds in self.durations if title in (RESTORED, REPLAYED))


@dataclass(frozen=True)
class Written:
    """The writes that were acknowledged up to the moment when the cluster is assumed lost."""

    run: UUID
    moment: datetime
    entries: Sequence[Entry]
    # The last sequence of each client.
    sent: dict[int, int]


def run(cluster: Cluster, steps: Steps, writing_seconds: float | None = None) -> Drill:
    """Write, restore into an isolated container, check the copy, and remove it.

    Unless a duration is given, clients write for as long as the largest tolerated loss, so that
    some of their writes must be restored.

    Raises:
        CitadelleError: when there is no repository, no free space, or the cluster takes no writes.
    """
    backups.require(cluster.topology)
    bound = cluster.settings.backup_archive_seconds
    with isolated_copy(cluster) as copy:
        written = _write(cluster, steps, writing_seconds or TOLERANCE * bound)
        drill = Drill(written.moment, len(written.entries))
        try:
            _restore(copy, written, drill, steps)
        except CitadelleError as error:
            drill.problems.append(str(error))
    drill.durations = steps.durations
    pgbackrest.record_drill(cluster.topology, drill.moment, drill.serving_seconds, drill.problems)
    _erase(cluster, written)
    return drill


@contextlib.contextmanager
def isolated_copy(cluster: Cluster) -> Iterator[Copy]:
    """Yield an empty container and volume without network for a restore; remove them afterwards."""
    topology = cluster.topology
    name = f"{topology.backup[0]}-trial"
    volume = topology.there(f"{cluster.name}_{name}", name)
    copy = Copy(cluster, topology.container(name), volume)
    if not (known := pgbackrest.state(topology)["backups"]):
        raise CitadelleError("Aucune sauvegarde : « invoke backup » en prend une.")
    copy.source.prepare(Steps())
    copy.remove()
    engine.volumes.create(copy.volume, labels(cluster))
    try:
        copy.refuse_full(known[-1]["size"], "Le cluster écrit sur le même disque.")
        yield copy
    finally:
        copy.remove()


def _erase(cluster: Cluster, written: Written) -> None:
    """Delete the run's rows; if the primary is unreachable, they stay for a week."""
    primary = LedgerTable(cluster)
    with ignoring(CitadelleError), contextlib.closing(primary):
        primary.erase(written.run, written.sent)


def _write(cluster: Cluster, steps: Steps, seconds: float) -> Written:
    title = f"Écritures pendant {duration(seconds)}"
    # The rows are kept: their DELETE could be archived, and replayed in the copy.
    with steps.step(title), running(cluster, LOAD, erase=False) as load:
        wait_until(
            lambda: None if load.recorder.acknowledged else "aucune écriture acquittée",
            "Écritures de l'essai",
            FIRST_WRITE_SECONDS,
            "Voir « invoke status ».",
        )
        load.wait(seconds)
        moment = datetime.now(UTC)
        load.ledger.flush()
        sent = [e for e in load.ledger.entries() if e.outcome == WriteOutcome.ACKNOWLEDGED]
        entries = [e for e in sent if e.at <= moment.timestamp()]
        return Written(load.run, moment, entries, load.ledger.sent())


def _restore(copy: Copy, written: Written, drill: Drill, steps: Steps) -> None:
    """Restore the data, check it, and record in the drill what is missing."""
    s = copy.cluster.settings
    copy.start(target.plan(copy.source, fallback=False))
    copy.wait(steps)
    with steps.step("Chaque écriture acquittée est cherchée"):
        last = _last(copy)
        drill.loss_seconds = max(0.0, drill.moment.timestamp() - last)
        drill.size = int(copy.sql(SIZE))
        restored = rows(copy, written.run)
        drill.problems += _uncompared(written.entries, restored)
        drill.problems += _missing(written.entries, restored)
        drill.problems += _late(drill.loss_seconds, s.backup_archive_seconds)
    with steps.step("Tables et index relus (pg_amcheck)"):
        where = ("--host=/run/postgresql", f"--port={s.pg_port}", f"--username={s.postgres_user}")
        output = engine.execute(copy.name, *AMCHECK, s.pg_bin, *where, seconds=CHECK_SECONDS)
        drill.problems += json.loads(output)
    with steps.step("Somme de contrôle de chaque page (pg_checksums)"):
        copy.stop()
        copy.run(f"{s.pg_bin}/pg_checksums", "--check", f"--pgdata={PGDATA}", seconds=CHECK_SECONDS)


def _last(copy: Copy) -> float:
    """Return the time of the last restored write, or the end of the backup if none followed."""
    if last := copy.last_write():
        return last.timestamp()
    state = pgbackrest.state(copy.cluster.topology)
    return repository.read(state).backups[-1].stop.timestamp()


def rows(copy: Copy, run: UUID) -> set[tuple[int, int]]:
    """Return the writes of a run that the copy has, read as the application."""
    s = copy.cluster.settings
    output = copy.sql(f"{ROWS} '{run}';", s.app_database, s.app_user)
    return {(int(a), int(b)) for a, b in (line.split("|") for line in output.splitlines() if line)}


def _uncompared(entries: Sequence[Entry], rows: set[tuple[int, int]]) -> Iterator[str]:
    """Yield a problem unless the copy has at least one of the acknowledged writes."""
    if not any((entry.client, entry.sequence) in rows for entry in entries):
        sent = quantity(len(entries), "acquittée")
        yield (
            f"aucune écriture de l'essai n'est revenue, sur {sent} : « invoke backup.check » "
            "essaie l'archivage du WAL"
        )


def _missing(entries: Sequence[Entry], rows: set[tuple[int, int]]) -> Iterator[str]:
    """Yield a problem if acknowledged writes are missing before a client's last restored one.

    Writes are compared by sequence number and not by time, because the machines' clocks differ.
    """
    last = dict(sorted(rows))
    lost = sum(
        (e.client, e.sequence) not in rows and e.sequence < last.get(e.client, 0) for e in entries
    )
    if lost:
        yield f"perdu au milieu de ce qui est revenu : {quantity(lost, 'écriture acquittée')}"


def _late(loss: float, bound: int) -> Iterator[str]:
    """Yield a problem if the loss exceeds what is tolerated for the bound in .env."""
    if loss > TOLERANCE * bound:
        yield f"{decimal(loss)} s d'écritures perdues ; BACKUP_ARCHIVE_SECONDS en promet {bound}"


def write_report(cluster: Cluster, drill: Drill) -> None:
    """Write reports/restauration.html, and its JSON."""
    good = f"Tout est revenu, sauf les {decimal(drill.loss_seconds)} dernières secondes."
    verdict = "Cette sauvegarde ne rend pas tout." if drill.problems else good
    head = Head("restauration", drill.moment, not drill.problems, verdict, cluster.name)
    content = asdict(drill) | {"serving_seconds": drill.serving_seconds}
    writer.write(REPORTS, "restauration", "restore_drill", head, content, drill=drill)
