"""An unfinished restore in place, recorded beside the data of the next primary."""

from __future__ import annotations

import shlex
from typing import NamedTuple

from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff.confined import owned
from citadelle.machines.data_volumes import DATA, run_on_node
from citadelle.model.cluster import Cluster

RECORD = f"{DATA}/restauration-inachevee"
# Its data are being restored; are whole, and may have served; are being given up.
RESTORING, SETTLED, CANCELLING = "restoring", "settled", "cancelling"


class Record(NamedTuple):
    """How far it is, and the options that asked for it; both empty when there is none."""

    stage: str
    request: str


def node(cluster: Cluster) -> str:
    """Return the node whose data are restored."""
    return next(name for name in cluster.pg if not cluster.topology.is_remote(name))


def read(cluster: Cluster) -> Record:
    """Return the record."""
    if f"{cluster.name}_data-{node(cluster)}" not in owned(cluster, "volume"):
        return Record("", "")
    said = run_on_node(cluster, node(cluster), f"[ ! -e {RECORD} ] || cat {RECORD}")
    stage, _, request = said.partition(" ")
    return Record(stage, request)


def write(cluster: Cluster, stage: str, request: str = "") -> None:
    """Record a stage; none ends the restore."""
    text = shlex.quote(f"{stage} {request}")
    script = f"printf %s {text} > {RECORD}.new; sync {RECORD}.new; mv {RECORD}.new {RECORD}"
    run_on_node(cluster, node(cluster), script if stage else f"rm -f {RECORD}")


def refuse(cluster: Cluster) -> None:
    """Raise CitadelleError while there is one: Patroni must not serve its data."""
    stage, request = read(cluster)
    ways = {
        CANCELLING: f"« invoke restore {request} » la termine",
        SETTLED: "« invoke restore.cancel » remet les données d'avant",
    }
    if stage:
        advice = " ; ".join(way for unless, way in ways.items() if stage != unless)
        raise CitadelleError(f"Une restauration est inachevée : {advice}.")
