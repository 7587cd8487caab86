"""Record an unfinished restore in place beside the data of the next primary."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined, Volume, owned
from citadelle.deploy import images
from citadelle.machines.data_volumes import DATA, run_on_node
from citadelle.model.cluster import Cluster

RECORD = f"{DATA}/restauration-inachevee"
# A finished restore keeps the data that it has replaced in this folder of each node.
FORMER = f"{DATA}/avant-restauration"
# The stages: the data are being restored; they are complete and may have served; they are being
# discarded.
RESTORING, SETTLED, CANCELLING = "restoring", "settled", "cancelling"
READ = f"[ ! -e {RECORD} ] || cat {RECORD}"
PEEK_SECONDS = 6
# A container starts slowly on a machine whose disk is busy with the restore.
START_SECONDS = 30


class Record(NamedTuple):
    """The stage of a restore and the options that asked for it; both are empty without one."""

    stage: str
    request: str


def node(cluster: Cluster) -> str:
    """Return the node whose data are restored."""
    return next(name for name in cluster.pg if not cluster.topology.is_remote(name))


def read(cluster: Cluster) -> Record:
    """Return the record, as root and however long its disk takes."""
    if _volume(cluster) not in owned(cluster, "volume"):
        return Record("", "")
    return _parse(run_on_node(cluster, node(cluster), READ))


def peek(cluster: Cluster) -> Record:
    """Return the record for `status`: without privileges, and within a time limit."""
    topology, name = cluster.topology, node(cluster)
    if any(one.running for one in engine.containers.find(topology.container(name))):
        output = engine.execute(topology.container(name), "sh", "-c", READ, seconds=PEEK_SECONDS)
    elif _volume(cluster) in owned(cluster, "volume", [topology.machine(name)]):
        image = topology.there(images.name(topology, "pg"), name)
        mounts = [Volume(_volume(cluster), DATA, read_only=True)]
        reader = Confined(image, user="postgres", mounts=mounts)
        output = reader.run("sh", "-c", READ, seconds=START_SECONDS)
    else:
        output = ""
    return _parse(output)


def keeping_former(cluster: Cluster) -> Iterator[str]:
    """Yield the running nodes that keep the data from before a restore."""
    for name in cluster.pg:
        with suppress(CitadelleError):
            container = cluster.topology.container(name)
            engine.execute(container, "test", "-e", FORMER, seconds=PEEK_SECONDS)
            yield name


def _volume(cluster: Cluster) -> str:
    return f"{cluster.name}_data-{node(cluster)}"


def _parse(text: str) -> Record:
    stage, _, request = text.partition(" ")
    return Record(stage, request)


def write(cluster: Cluster, stage: str, request: str = "") -> None:
    """Record a stage; an empty one removes the record."""
    text = shlex.quote(f"{stage} {request}")
    script = f"printf %s {text} > {RECORD}.new; sync {RECORD}.new; mv {RECORD}.new {RECORD}"
    run_on_node(cluster, node(cluster), script if stage else f"rm -f {RECORD}")
