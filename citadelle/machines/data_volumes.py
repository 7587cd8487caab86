"""Run scripts on the data volumes of PostgreSQL nodes, and check their version and free space."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff.confined import WRITE_ANY, Confined, Volume
from citadelle.deploy import images
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.settings import MAJOR
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.data_paths import DATA, PGDATA

# This creates an empty data directory, which a replica then fills by cloning the primary.
CREATE_PGDATA = (
    f"mkdir -p {PGDATA}; chown {UID[Role.PG]}:{UID[Role.PG]} {PGDATA}; chmod 750 {PGDATA}"
)
# This prints nothing for a replica that has not been cloned yet.
VERSION = f"if [ -e {PGDATA}/PG_VERSION ]; then cat {PGDATA}/PG_VERSION; fi"
FREE = f"df --output=avail --block-size=1 {DATA} | tail -n 1"
# Measuring or deleting terabytes of files can take this long.
SECONDS = 24 * 3600


def run(image: str, volume: str, script: str) -> str:
    """Run a shell script as root, in a container that has access only to this data volume."""
    return Confined(image, user=0, rights=WRITE_ANY, mounts=[Volume(volume, DATA)]).run(
        "sh", "-euc", script, seconds=SECONDS
    )


def run_on_node(cluster: Cluster, node: str, script: str) -> str:
    """Run a shell script on the data volume of a node."""
    image = cluster.topology.there(images.name(cluster.topology, "pg"), node)
    return run(image, f"{cluster.name}_data-{node}", script)


def refuse_full(image: str, volume: str, needed: int, advice: str) -> None:
    """Raise CitadelleError if a volume has less than ``needed`` bytes free."""
    free = int(run(image, volume, FREE))
    if free < needed:
        raise CitadelleError(
            f"{volume} : {free >> 20} Mio libres, {needed >> 20} nécessaires. {advice}"
        )


def refuse_other_major(cluster: Cluster) -> None:
    """Raise CitadelleError if the data's major version differs from the one in .env."""
    for node in preflight.nodes_with_data(cluster) & {*cluster.pg}:
        found = run_on_node(cluster, node, VERSION).strip()
        if found and found != cluster.settings.pg_major:
            raise CitadelleError(
                f"{MAJOR} = {cluster.settings.pg_major} : les données de {node} sont de PostgreSQL "
                f"{found}. Corrigez .env."
            )
