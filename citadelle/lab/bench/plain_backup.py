"""The reference for backups: pgBackRest alone, from the primary's disk to a local folder."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from citadelle.clients import engine
from citadelle.clients.confined import Confined, Tmpfs, Volume, labels
from citadelle.clients.patroni import Patroni
from citadelle.deploy import images, render
from citadelle.machines.data_volumes import DATA
from citadelle.model.cluster import Cluster
from citadelle.model.topology.disk_layout import WAL, wal

# The image gives this folder to pgBackRest's account.
SCRATCH = "/var/lib/copies"
PLAIN_COMMAND = ("pgbackrest", f"--config={SCRATCH}/pgbackrest.conf", "--stanza=main")
PLAIN_BACKUP, PLAIN_RESTORE = (
    ("--type=full", "backup"),
    (f"--pg1-path={SCRATCH}/restored", "restore"),
)
PLAIN_SECONDS = 24 * 3600


@contextmanager
def plain_pgbackrest(cluster: Cluster) -> Iterator[Callable[..., str]]:
    """Yield a function that runs plain pgBackRest, from the primary's disk to a local folder.

    Its repository and the restored files are removed with its container.
    """
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    name = topology.container(f"{leader}-bench")
    mounts = [Volume(f"{cluster.name}_data-{leader}", DATA, read_only=True), Volume("", SCRATCH)]
    mounts += [Volume(volume, WAL, read_only=True) for volume in wal(topology, leader)]
    network = f"container:{topology.container(f'{leader}-net')}"
    values = {"key": secrets.token_hex(), "processes": min(max(os.cpu_count() or 2, 2), 8)}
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
