"""Keep the commits that a lost site never replicated, before pg_rewind erases them.

The node's data are copied beside themselves, which takes no room on XFS or Btrfs. The node is then
rewound as usual, so that no terabyte crosses the link.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass

from citadelle.apply.nodes import divergence
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.progress import Steps
from citadelle.clients import engine, etcd, postgres
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.machines import data_volumes
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role
from citadelle.observe.operations.dr_state import Takeover
from citadelle.recovery.dr import assessment, standby
from citadelle.shared.data_paths import DATA, PGDATA
from citadelle.shared.etcd_keys import QUARANTINE

FOLDER = f"{DATA}/avant-failback"
CREATE = f"install -d -m 700 -o {UID[Role.PG]} -g {UID[Role.PG]} {FOLDER}"
MEASURE = shell.load(__file__, "measure_copy.sh", pgdata=PGDATA, folder=FOLDER)
KEEP = shell.load(__file__, "keep_copy.sh", pgdata=PGDATA, folder=FOLDER)
COPIED = f"du -sb {FOLDER}/*.partial 2> /dev/null | cut -f 1"
# The rewind that follows the copy needs room too.
MARGIN_BYTES = 2**30
REPORT_SECONDS = 10
HISTORY = """
SELECT pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history');
"""
# The last timeline of which a node has a history, whatever its last checkpoint says.
LAST_HISTORY = f"find {PGDATA}/pg_wal/ -maxdepth 1 -name '*.history' -size +0 -printf '%f\\n'"


@dataclass(frozen=True)
class Branch:
    """The data of a node that has left the new primary's history."""

    node: str
    timeline: int
    was_primary: bool


def hold_back(cluster: Cluster) -> list[str]:
    """Stop the lost site's PostgreSQL nodes that no failback has released yet, and return them."""
    keys = etcd.read_keys(cluster)
    states = containers.health(cluster)
    held = []
    for node in assessment.lost_site(cluster.topology, cluster.pg):
        reason = keys.texts.get(QUARANTINE + node)
        is_stopped = states[node] not in containers.RUNNING
        # A node that has missed a restore sets all its data aside (apply/degraded/).
        missed_restore = (reason or "").startswith((etcd.RESTORING, etcd.RESTORED))
        if (reason or is_stopped) and not missed_restore:
            engine.containers.stop(cluster.topology.container(node))
            held.append(node)
    return held


def release(cluster: Cluster, nodes: list[str]) -> None:
    """Let these nodes follow the primary, which rewinds them."""
    etcd.delete_keys(cluster, *(QUARANTINE + node for node in nodes))


def with_lost_commits(cluster: Cluster, nodes: list[str]) -> list[str]:
    """Return the stopped nodes that have commits which the primary lacks, or may have some."""
    leader = Patroni(cluster).require_leader()
    history = postgres.run_sql(cluster.topology, leader, HISTORY)
    forks = divergence.forks(history)
    current = int(Patroni(cluster).state(leader).get("timeline") or 0)
    found = [one for node in nodes for one in _branch(cluster, node, forks, current)]
    # A standby has nothing that the primary of its timeline lacks.
    led = {one.timeline for one in found if one.was_primary}
    return [one.node for one in found if one.was_primary or one.timeline not in led]


def _branch(
    cluster: Cluster, node: str, forks: Mapping[int, str], current: int
) -> Iterator[Branch]:
    if not data_volumes.run_on_node(cluster, node, data_volumes.VERSION).strip():
        return
    reader = standby.on_data(cluster, node)
    control = divergence.control_data(reader)
    histories = [int(name[:8], 16) for name in reader.run("sh", "-c", LAST_HISTORY).split()]
    timeline = max([int(control["Latest checkpoint's TimeLineID"]), *histories])
    if timeline == current:
        return
    if not divergence.has_commits_after(reader, control, timeline, forks.get(timeline)):
        return
    was_primary = "recovery" not in control["Database cluster state"]
    yield Branch(node, timeline, was_primary)


def keep(cluster: Cluster, steps: Steps, takeover: Takeover, nodes: list[str]) -> list[str]:
    """Copy the data of these nodes, and return where each copy is.

    Raises:
        CitadelleError: before any copy, if a disk has no room for its own.
    """
    name = re.sub(r"\D", "", takeover.started)[:14]
    for node in nodes:
        _require_room(cluster, node, name)
    for node in nodes:
        writer = standby.on_data(cluster, node, read_only=False)
        with steps.step(f"{node} : copie de ses écritures non répliquées") as report:
            pool = ThreadPoolExecutor(1)
            arguments = ("-euc", KEEP, "sh", name)
            work = pool.submit(writer.run, "sh", *arguments, seconds=data_volumes.SECONDS)
            pool.shutdown(wait=False)
            while not wait([work], REPORT_SECONDS).done:
                report(size(int(writer.run("sh", "-c", COPIED) or 0)))
            work.result()
    return [f"{node}:{FOLDER}/{name}" for node in nodes]


def _require_room(cluster: Cluster, node: str, name: str) -> None:
    data_volumes.run_on_node(cluster, node, CREATE)
    writer = standby.on_data(cluster, node, read_only=False)
    output = writer.run("sh", "-euc", MEASURE, "sh", name, seconds=data_volumes.SECONDS)
    needed, free = map(int, output.split())
    if needed and free < needed + MARGIN_BYTES:
        raise CitadelleError(
            f"{node} a des commits que le primaire n'a pas, et son disque n'a pas la place de les "
            f"garder : {size(free)} libres, {size(needed + MARGIN_BYTES)} nécessaires. Rien n'a "
            "été effacé. Agrandissez ce disque ; ou copiez-le vous-même, puis ajoutez "
            "--discard-writes."
        )


def copies(cluster: Cluster) -> list[str]:
    """Return the nodes that keep such a copy."""
    nodes = cluster.topology.present(cluster.pg)
    existing = [node for node in nodes if engine.containers.find(cluster.topology.container(node))]
    script = f"[ ! -d {FOLDER} ] || ls {FOLDER}"
    return [node for node in existing if standby.on_data(cluster, node).run("sh", "-c", script)]


def forget(cluster: Cluster, node: str) -> None:
    """Delete a node's copies."""
    data_volumes.run_on_node(cluster, node, f"rm -rf {FOLDER}")
