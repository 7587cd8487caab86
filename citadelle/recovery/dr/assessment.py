"""Looking at both sites without changing anything: who answers, what the remote has."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta

import httpx

from citadelle.base.errors import CitadelleError
from citadelle.clients import dcs, engine, postgres, ssh
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.observe import diagnosis, words
from citadelle.recovery.dr import quorum, stopped_replica
from citadelle.recovery.dr.data_loss import Bound, Received, bound
from citadelle.recovery.dr.quorum import Past

CONNECT_SECONDS = 2.0
# One row: positions as bytes since 0/0, times as seconds since 1970; empty where NULL.
POSITIONS = """
SELECT pg_is_in_recovery(), pg_last_wal_receive_lsn() - '0/0', pg_last_wal_replay_lsn() - '0/0',
    extract(epoch FROM pg_last_xact_replay_timestamp())"""


@dataclass(frozen=True)
class LostNode:
    """One node of the lost site, by the engine and by the network.

    ``containers`` are the engine's words for those that run; ``answer`` is what the network
    says, in French, empty when it says nothing. ``living``: it may take writes or make a quorum.
    """

    name: str
    containers: dict[str, str]
    answer: str
    living: bool = False


@dataclass(frozen=True)
class Remote:
    """The node to promote; ``problem`` says why it cannot tell what it has, in French."""

    node: str
    role: str
    timeline: int
    received: Received
    problem: str = ""


@dataclass(frozen=True)
class Assessment:
    """Both sites at one moment."""

    at: datetime
    lost: tuple[LostNode, ...]
    remote: Remote
    quorum: tuple[str, ...]  # etcd members that see a leader, wherever they are
    past: Past | None
    past_problem: str
    stopped: datetime | None  # when the engine saw the last PostgreSQL of the lost site end
    unpromoted: str = ""  # why Patroni promotes nobody although etcd has its quorum

    @property
    def bound(self) -> Bound:
        """What may be lost."""
        optime = self.past.optime if self.past else None
        ended = self.stopped is not None
        return bound(self.remote.received, optime, self.stopped or self.at, ended=ended)


def look(cluster: Cluster, node: str) -> Assessment:
    """Ask every node of the preferred site, and the remote; nothing is changed.

    A rehearsal of the quorum on a copy is part of it, unless etcd has one.
    """
    members = [member.name for member in Etcd(cluster).members() if member.healthy]
    past, problem = (None, "") if members else _past(cluster)
    keys = dcs.Keys()
    # A member still says that it is healthy just after the loss of its quorum.
    with suppress(CitadelleError):
        keys = dcs.read(cluster) if members else keys
    return Assessment(
        at=datetime.now(UTC),
        lost=lost_nodes(cluster),
        remote=running_or_stopped(cluster, node),
        quorum=tuple(members),
        past=past,
        past_problem=problem,
        stopped=stopped(cluster.topology, lost(cluster.topology, cluster.pg)),
        unpromoted=diagnosis.nobody_promoted(cluster.topology, keys),
    )


def lost(topology: Topology, nodes: Iterable[str] = ()) -> tuple[str, ...]:
    """Return the nodes (of all, or of these) that the loss of the preferred datacentre takes."""
    return tuple(node for node in nodes or topology.nodes if not topology.is_remote(node))


def witnesses(topology: Topology) -> tuple[str, ...]:
    """Return the etcd members out of the preferred datacentre."""
    return tuple(node for node in topology.etcd if topology.is_remote(node))


def lost_nodes(cluster: Cluster) -> tuple[LostNode, ...]:
    """Return every node of the preferred datacentre as it is now."""
    states = containers.health(cluster)
    nodes = lost(cluster.topology)
    with ThreadPoolExecutor(len(nodes)) as pool:
        answers = list(pool.map(lambda node: answer(cluster, node), nodes))
    return tuple(
        LostNode(node, {c: states[c] for c in cluster.topology.services(node)}, *said)
        for node, said in zip(nodes, answers, strict=True)
    )


def answer(cluster: Cluster, node: str) -> tuple[str, bool]:
    """Return what the network says of one node, and whether it lives."""
    if node in cluster.etcd:
        healthy = Etcd(cluster).member(node).healthy
        return ("a la majorité d'etcd", True) if healthy else ("", False)
    return _postgres(cluster, node) if node in cluster.pg else ("", False)


def _postgres(cluster: Cluster, node: str) -> tuple[str, bool]:
    try:
        row = Patroni(cluster).request(node, "GET", "/patroni").json()
        role, state = str(row.get("role", "?")), str(row.get("state", "?"))
    except (httpx.HTTPError, ValueError):
        # Patroni may be dead and PostgreSQL alive: then nothing tells that it takes no writes.
        is_open = _open(cluster.topology, node)
        return ("PostgreSQL écoute, sans Patroni", True) if is_open else ("", False)
    said = f"Patroni répond : {words.role(role)}, {words.state(state)}"
    return said, role in ("primary", "master")


def _open(topology: Topology, node: str) -> bool:
    place, port = topology.inside(node, "pg"), topology.settings.pg_port
    try:
        if place.machine.ssh:
            way = f"exec 3<>/dev/tcp/{place}/{port}"
            ssh.run(place.machine, f"timeout {CONNECT_SECONDS} bash -c '{way}'")
        else:
            socket.create_connection((place, port), CONNECT_SECONDS).close()
    except (OSError, CitadelleError):
        return False
    return True


def remote(cluster: Cluster, node: str) -> Remote:
    """Return what one node says of itself, by its local socket and by Patroni."""
    nothing = Received(None, None, None)
    try:
        row = Patroni(cluster).request(node, "GET", "/patroni").json()
        role, timeline = str(row.get("role", "?")), int(row.get("timeline") or 0)
        recovering, *values = postgres.run_sql(cluster.topology, node, POSITIONS).strip().split("|")
    except (httpx.HTTPError, ValueError, CitadelleError) as error:
        return Remote(node, "?", 0, nothing, " ".join(str(error).split()) or type(error).__name__)
    if recovering != "t":
        return Remote(node, role, timeline, nothing)
    return Remote(node, role, timeline, received(*values))


def running_or_stopped(cluster: Cluster, node: str) -> Remote:
    """Return what a node says of itself; failing that, what its files hold."""
    if not (found := remote(cluster, node)).problem:
        return found
    try:
        return Remote(node, "replica", *stopped_replica.read(cluster, node))
    except CitadelleError as error:
        return replace(found, problem=" ".join(str(error).split()))


def received(position: str, replayed: str, commit: str) -> Received:
    """Return the row of POSITIONS as values; what PostgreSQL does not know is None.

    A replica that restarted without its primary has received nothing since, but has all that it
    replayed.
    """
    first, second = (int(text) if text else None for text in (position, replayed))
    known = [value for value in (first, second) if value is not None]
    moment = datetime.fromtimestamp(float(commit), UTC) if commit else None
    return Received(max(known, default=None), second, moment)


def _past(cluster: Cluster) -> tuple[Past | None, str]:
    last = witnesses(cluster.topology)
    if len(last) != 1:
        return None, ""
    try:
        return quorum.rehearse(cluster, last[0]), ""
    except (CitadelleError, ValueError) as error:
        return None, str(error)


def stopped(topology: Topology, nodes: Iterable[str]) -> datetime | None:
    """Return when the engine saw the last of these containers end; None if one did not."""
    ends = []
    for node in nodes:
        try:
            state = engine.containers.get(topology.container(node))
        except CitadelleError:
            return None
        if state.running:
            return None
        # To the second, upwards: an upper bound.
        ends.append(state.finished.replace(microsecond=0) + timedelta(seconds=1))
    return max(ends, default=None)
