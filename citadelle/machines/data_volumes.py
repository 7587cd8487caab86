"""The data of PostgreSQL nodes, on their volumes: what stands there, and its room."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.confined import WRITE_ANY, Confined, Volume
from citadelle.deploy import images
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.settings import MAJOR
from citadelle.model.topology.roles import UID, Role

DATA = "/var/lib/citadelle"
PGDATA = f"{DATA}/pgdata"
# A replica that has nothing starts from the primary's copy.
OWN = f"mkdir -p {PGDATA}; chown {UID[Role.PG]}:{UID[Role.PG]} {PGDATA}; chmod 750 {PGDATA}"
# Nothing for a replica that still waits for its copy.
VERSION = f"if [ -e {PGDATA}/PG_VERSION ]; then cat {PGDATA}/PG_VERSION; fi"
FREE = f"df --output=avail --block-size=1 {DATA} | tail -n 1"
# To count or delete the files of terabytes.
SECONDS = 24 * 3600


def run(image: str, volume: str, script: str) -> str:
    """Run a few lines of shell on data, as whoever may move them; nothing else is in reach."""
    return Confined(image, user=0, rights=WRITE_ANY, mounts=[Volume(volume, DATA)]).run(
        "sh", "-euc", script, seconds=SECONDS
    )


def within(cluster: Cluster, node: str, script: str) -> str:
    """Run them on the data of a node."""
    image = cluster.topology.there(images.name(cluster.topology, "pg"), node)
    return run(image, f"{cluster.name}_data-{node}", script)


def ensure_unarchived(cluster: Cluster, *nodes: str) -> None:
    """Give the volume of an earlier release the folder of docker/backup/keep-wal."""
    folder, owner = f"{DATA}/unarchived", UID[Role.PG]
    for node in nodes:
        try:
            engine.execute(cluster.topology.container(node), "test", "-w", folder)
        except CitadelleError:
            within(cluster, node, f"mkdir -p -m 700 {folder}; chown -h {owner}:{owner} {folder}")


def refuse_full(image: str, volume: str, needed: int, advice: str) -> None:
    """Raise CitadelleError when a volume has no room for as many bytes more."""
    free = int(run(image, volume, FREE))
    if free < needed:
        raise CitadelleError(
            f"{volume} : {free >> 20} Mio libres, {needed >> 20} nécessaires. {advice}"
        )


def refuse_other_major(cluster: Cluster) -> None:
    """Raise CitadelleError when the data are of another major version than .env says."""
    for node in preflight.with_data(cluster) & {*cluster.pg}:
        found = within(cluster, node, VERSION).strip()
        if found and found != cluster.settings.pg_major:
            raise CitadelleError(
                f"{MAJOR} = {cluster.settings.pg_major} : les données de {node} sont de PostgreSQL "
                f"{found}. Corrigez .env."
            )
