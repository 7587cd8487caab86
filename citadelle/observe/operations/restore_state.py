"""Record an unfinished restore in place beside the data of the next primary."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, etcd
from citadelle.clients.oneoff.confined import Confined, Volume, owned
from citadelle.deploy import images
from citadelle.machines import data_volumes
from citadelle.machines.data_volumes import run_on_node
from citadelle.model.cluster import Cluster
from citadelle.shared.data_paths import DATA, PGDATA, RESTORE_RECORD
from citadelle.shared.etcd_keys import QUARANTINE

# A finished restore keeps the data that it has replaced in this folder of each node.
FORMER = f"{DATA}/avant-restauration"
# They are here until then. Resuming an unfinished restore thus never overwrites the data that it
# set aside, and never mistakes them for those of a finished restore.
PENDING = f"{DATA}/restauration-en-cours"
# These are the stages in which the data are being restored or discarded. In the stage SETTLED, they
# are complete and may have served.
RESTORING, CANCELLING = "restoring", "cancelling"
READ = f"[ ! -e {RESTORE_RECORD} ] || cat {RESTORE_RECORD}"
IS_EMPTIED = f"if [ -e {PENDING} ] && [ ! -e {PGDATA}/PG_VERSION ]; then echo yes; fi"
PEEK_SECONDS = 6
# A container starts slowly on a machine whose disk is busy with the restore.
START_SECONDS = 30


class Record(NamedTuple):
    """The stage of a restore and the options that asked for it; both are empty without one."""

    stage: str
    request: str


def node(cluster: Cluster) -> str:
    """Return the node whose data are being restored, or else the one that a restore would take."""
    return _find(cluster)[0]


def read(cluster: Cluster) -> Record:
    """Return the record, as root and however long its disk takes."""
    return _find(cluster)[1]


def _find(cluster: Cluster) -> tuple[str, Record]:
    """Look on every node: the usual one may have been absent when the restore began."""
    topology = cluster.topology
    nodes = sorted(topology.present(cluster.pg) or cluster.pg, key=topology.is_remote)
    for name, text in _read_on(cluster, nodes, READ).items():
        if text and not _was_left_out(cluster, name):
            return name, _parse(text)
    usual = next(filter(topology.priority, nodes), nodes[0])
    if topology.lacks_postgresql and any(_read_on(cluster, nodes, IS_EMPTIED).values()):
        # The node that was being restored is absent, and has the record.
        return usual, Record(RESTORING, "--to MOMENT")
    return usual, Record("", "")


def _read_on(cluster: Cluster, nodes: Sequence[str], script: str) -> dict[str, str]:
    """Run a script on each data volume that exists, with the image in use if there is one."""
    topology, volumes = cluster.topology, owned(cluster, "volume")

    def on(name: str) -> str:
        if _volume(cluster, name) in volumes:
            used = [one.image_id for one in engine.containers.find(topology.container(name))]
            image = topology.there(used[0] if used else images.name(topology, "pg"), name)
            with ignoring(engine.UnmountedDiskError):
                return data_volumes.run(image, _volume(cluster, name), script)
        return ""

    with ThreadPoolExecutor() as pool:
        return dict(zip(nodes, pool.map(on, nodes), strict=True))


def _was_left_out(cluster: Cluster, name: str) -> bool:
    """Tell whether a later restore has done without this node, whose record is then void."""
    try:
        reason = etcd.read_keys(cluster).texts.get(QUARANTINE + name, "")
    except CitadelleError:
        return False
    return reason.startswith((etcd.RESTORING, etcd.RESTORED))


def peek(cluster: Cluster, nodes: Sequence[str]) -> Record:
    """Return the record of these nodes for `status`: without privileges, within a time limit."""
    records = (_peek(cluster, name) for name in cluster.topology.present(nodes))
    return next((record for record in records if record.stage), Record("", ""))


def _peek(cluster: Cluster, name: str) -> Record:
    topology, volume = cluster.topology, _volume(cluster, name)
    if any(one.running for one in engine.containers.find(topology.container(name))):
        output = engine.execute(topology.container(name), "sh", "-c", READ, seconds=PEEK_SECONDS)
    elif volume in owned(cluster, "volume", [topology.machine(name)]):
        image = topology.there(images.name(topology, "pg"), name)
        reader = Confined(image, user="postgres", mounts=[Volume(volume, DATA, read_only=True)])
        output = reader.run("sh", "-c", READ, seconds=START_SECONDS)
    else:
        output = ""
    return _parse(output)


def keeping_former(cluster: Cluster) -> Iterator[str]:
    """Yield the running nodes that keep the data from before a restore."""
    for name in cluster.pg:
        with ignoring(CitadelleError):
            container = cluster.topology.container(name)
            engine.execute(container, "test", "-e", FORMER, seconds=PEEK_SECONDS)
            yield name


def _volume(cluster: Cluster, name: str) -> str:
    return f"{cluster.name}_data-{name}"


def _parse(text: str) -> Record:
    stage, _, request = text.partition(" ")
    return Record(stage, request)


def write(cluster: Cluster, name: str, stage: str, request: str = "") -> None:
    """Record a stage on a node; an empty one removes the record."""
    text = shlex.quote(f"{stage} {request}")
    draft = f"{RESTORE_RECORD}.new"
    script = f"printf %s {text} > {draft}; sync {draft}; mv {draft} {RESTORE_RECORD}"
    run_on_node(cluster, name, script if stage else f"rm -f {RESTORE_RECORD}")
