"""Benchmark backup and restore against plain pgBackRest and `pg_basebackup`, in the same run."""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

import psycopg

from citadelle.backup import backups, repository
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import connect, engine, pgbackrest, postgres
from citadelle.clients.oneoff.confined import Confined, Tmpfs, Volume, labels
from citadelle.clients.patroni import Patroni
from citadelle.deploy import images, render
from citadelle.lab import restore_drill
from citadelle.lab.bench.result import Measure
from citadelle.lab.bench.workloads import BenchPlan, Path, Workload
from citadelle.lab.load import cluster_checks
from citadelle.machines import data_volumes
from citadelle.model.cluster import Cluster
from citadelle.model.settings import backup_processes
from citadelle.model.topology.disk_layout import wal
from citadelle.recovery.restore import target
from citadelle.recovery.restore.copies import RESTORED
from citadelle.shared.data_paths import DATA, WAL_DISK
from citadelle.shared.repository_layout import COPIES_PATH

CLUSTER_DATA = Workload("données du cluster", "Mo/s")
BACKUP = Workload("sauvegarde", "Mo/s")
RESTORE = Workload("restauration", "Mo/s")
MEMORY = Workload("plus gros processus", "Mio")
WAL_RATE = Workload("WAL du chargement", "Mo/s")
PLAIN, OURS = "pgBackRest seul", "invoke backup"
POSITION = "SELECT pg_current_wal_lsn() - '0/0'"
# Autovacuum would rewrite it during one of the measures.
CREATE = "CREATE TABLE citadelle_bench (n int, texte text) WITH (autovacuum_enabled = off)"
T = TypeVar("T")
# The reference is the fastest possible copy: from a replica's own socket to /dev/null.
REFERENCE = "pg_basebackup"
# With --wal-method=none, it would also wait until its last segment of WAL is complete and archived.
BASE = (
    "pg_basebackup --host=/run/postgresql --port=$1 --username=$2 --format=tar --pgdata=- "
    "--wal-method=fetch --checkpoint=fast > /dev/null"
)
BASE_SECONDS = 3600
# The size of a row: its header, 32 letters and a number.
ROW_BYTES = 65
FILL = "INSERT INTO citadelle_bench SELECT n, md5(n::text) FROM generate_series(1, %s) AS n"
DROP = "DROP TABLE IF EXISTS citadelle_bench"

# The image gives this folder to pgBackRest's account.
SCRATCH = COPIES_PATH
PLAIN_COMMAND = ("pgbackrest", f"--config={SCRATCH}/pgbackrest.conf", "--stanza=main")
PLAIN_BACKUP, PLAIN_RESTORE = (
    ("--type=full", "backup"),
    (f"--pg1-path={SCRATCH}/restored", "restore"),
)
PLAIN_SECONDS = 24 * 3600


def run(cluster: Cluster, megabytes: int, rounds: int) -> tuple[BenchPlan, list[Measure]]:
    """Add so many megabytes to the cluster, and take every measure ``rounds`` times.

    Raises:
        CitadelleError: when there is no repository, no replica or no free space.
    """
    backups.require(cluster.topology)
    if min(megabytes, rounds) < 1:
        raise CitadelleError("--backup et --rounds : au moins 1.")
    steps = Steps()
    replica = _replica(cluster)
    with _filled(cluster, megabytes, steps) as measures:
        for number in range(1, rounds + 1):
            with steps.step(f"Tour {number}/{rounds}"):
                rates = _round(cluster, replica)
            for workload, path, rate in rates:
                measures.append(Measure(workload.name, path, number, rate, None, {}))
    saved = repository.read(pgbackrest.state(cluster.topology)).backups[-1]
    paths = tuple(Path(name, "", 1) for name in (REFERENCE, OURS, RESTORE.name))
    sizes = f"{saved.size / 1e6:.0f} Mo, {saved.stored / 1e6:.0f} au dépôt"
    workloads = (CLUSTER_DATA, BACKUP, RESTORE, MEMORY, WAL_RATE)
    order = [workload.name for workload in workloads]
    measures.sort(key=lambda measure: order.index(measure.workload))
    return BenchPlan(f"Sauvegarde et restauration ({sizes})", workloads, paths, 0, rounds), measures


def _round(cluster: Cluster, replica: str) -> list[tuple[Workload, str, float]]:
    """Return each figure; the first path of a workload is its reference."""
    settings = cluster.settings
    container = cluster.topology.container(replica)
    copy = ("sh", "-euc", BASE, "sh", str(settings.pg_port), settings.replicator_user)
    base, _ = _timed(lambda: engine.execute(container, *copy, seconds=BASE_SECONDS))
    with plain_pgbackrest(cluster) as plain:
        plain_saved, _ = _timed(lambda: plain(*PLAIN_BACKUP))
        plain_restored, _ = _timed(lambda: plain(*PLAIN_RESTORE))
    saved, backup = _timed(lambda: backups.take(cluster, "full", lambda _: None))
    with restore_drill.isolated_copy(cluster) as trial:
        plan = target.plan(trial.source)
        steps = Steps()
        started, _ = _timed(lambda: trial.start(plan))
        restore = trial.wait(steps)
    # Without the replay of WAL, which the reference does not do.
    restored = started + dict(steps.durations)[RESTORED]
    seconds = (
        (CLUSTER_DATA, REFERENCE, base),
        (CLUSTER_DATA, OURS, saved),
        (CLUSTER_DATA, RESTORE.name, restored),
        (BACKUP, PLAIN, plain_saved),
        (BACKUP, OURS, saved),
        (RESTORE, PLAIN, plain_restored),
        (RESTORE, "invoke restore", restored),
    )
    return [
        *((workload, path, plan["size"] / 1e6 / took) for workload, path, took in seconds),
        (MEMORY, OURS, backup["peak_kib"] / 1024),
        (MEMORY, "invoke restore", restore["peak_kib"] / 1024),
    ]


def _replica(cluster: Cluster) -> str:
    """Return a streaming replica, since backups are taken from one too."""
    members = Patroni(cluster).members()
    if found := [m.name for m in members if not m.is_leader and m.is_streaming]:
        return found[-1]
    raise CitadelleError("Aucun réplica ne suit le primaire : voir « invoke status ».")


def _timed(work: Callable[[], T]) -> tuple[float, T]:
    start = time.monotonic()
    result = work()
    return time.monotonic() - start, result


@contextmanager
def _filled(cluster: Cluster, megabytes: int, steps: Steps) -> Iterator[list[Measure]]:
    """Load a table of this size, yield how fast its WAL was written and archived, and drop it."""
    needed = 3 * megabytes * 1_000_000  # the table, its WAL, and a margin
    for node in cluster.pg:
        image = cluster.topology.there(images.name(cluster.topology, "pg"), node)
        data_volumes.refuse_full(
            image, f"{cluster.name}_data-{node}", needed, "Prenez moins de Mo."
        )
    try:
        with connect.connection(cluster, "pooled") as connection:
            connection.execute(DROP)
            connection.execute(CREATE)
            before, rows = connection.execute(POSITION).fetchall(), megabytes * 10**6 // ROW_BYTES
            with steps.step("Chargement, puis archivage de son WAL"):
                written, _ = _timed(lambda: connection.execute(FILL, [rows]))
                wal = float(connection.execute(POSITION).fetchall()[0][0] - before[0][0]) / 1e6
                late, _ = _timed(lambda: backups.flush(cluster))
        with steps.step("Réplicas à jour, pages écrites"):
            if problems := cluster_checks.replication_problems(cluster):
                raise CitadelleError(problems[0])
            postgres.checkpoint(cluster.topology, Patroni(cluster).require_leader())
        took = {"écrit": written, "archivé": written + late}
        yield [Measure(WAL_RATE.name, path, 1, wal / one, None, {}) for path, one in took.items()]
    except psycopg.Error as error:
        raise CitadelleError(f"Table d'essai : {str(error).strip()}") from None
    finally:
        with ignoring(psycopg.Error), connect.connection(cluster, "pooled") as connection:
            connection.execute(DROP)


@contextmanager
def plain_pgbackrest(cluster: Cluster) -> Iterator[Callable[..., str]]:
    """Yield a function that runs plain pgBackRest, from the primary's disk to a local folder.

    Its repository and the restored files are removed with its container.
    """
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    name = topology.container(f"{leader}-bench")
    mounts = [Volume(f"{cluster.name}_data-{leader}", DATA, read_only=True), Volume("", SCRATCH)]
    mounts += [Volume(volume, WAL_DISK, read_only=True) for volume in wal(topology, leader)]
    pause = topology.container(f"{leader}-net")
    network = f"container:{pause}"
    bounds = backup_processes.bounds(cluster.settings)
    processes = min(max(os.cpu_count() or 1, bounds.least), bounds.most)
    values = {"key": secrets.token_hex(), "processes": processes}
    text = render.template("bench/pgbackrest.conf.j2", s=cluster.settings, **values)
    Confined(
        images.name(topology, "pg"),
        network,
        "pgbackrest",
        mounts=[*mounts, Tmpfs()],
        environment={"PGHOST": "@citadelle"},
        labels=labels(cluster, copy=""),
    ).detach(name, "sleep", str(PLAIN_SECONDS))
    try:
        engine.execute(name, "sh", "-c", f"cat > {SCRATCH}/pgbackrest.conf", stdin=text.encode())
        engine.execute(name, *PLAIN_COMMAND, "stanza-create")
        yield lambda *words: engine.execute(name, *PLAIN_COMMAND, *words, seconds=PLAIN_SECONDS)
    finally:
        engine.containers.remove(name)
