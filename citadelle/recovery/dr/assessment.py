"""Assess both sites, read-only: which nodes answer, and how much WAL the remote replica has."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta

import httpx

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.clients import engine, etcd, postgres, ssh
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni, PatroniRole
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Finding
from citadelle.model.topology import Topology
from citadelle.observe import diagnosis, translate
from citadelle.recovery.dr import quorum, standby
from citadelle.recovery.dr.data_loss import LossBound, ReplicaProgress, compute_bound
from citadelle.recovery.dr.quorum import MemberState

CONNECT_SECONDS = 2.0
# Returns one row: LSNs in bytes and a Unix time. A NULL comes back as an empty field.
POSITIONS = """
SELECT pg_is_in_recovery(), pg_last_wal_receive_lsn() - '0/0', pg_last_wal_replay_lsn() - '0/0',
    extract(epoch FROM pg_last_xact_replay_timestamp())"""


@dataclass(frozen=True)
class LostNode:
    """The state of one node of the lost site, according to the engine and to a network probe.

    ``containers`` maps each container to its state. ``probe`` describes the reply in French, and
    is empty without one. ``living`` means that the node may accept writes or form a quorum.
    """

    name: str
    containers: dict[str, str]
    answer: str
    living: bool = False


@dataclass(frozen=True)
class Candidate:
    """The node to promote; ``problem`` says in French why its WAL position is unknown."""

    node: str
    role: str
    timeline: int
    received: ReplicaProgress
    problem: str = ""


@dataclass(frozen=True)
class Assessment:
    """The state of both sites at one moment."""

    at: datetime
    lost: tuple[LostNode, ...]
    remote: Candidate
    quorum: tuple[str, ...]  # the etcd members that see a leader, at either site
    etcd_state: MemberState | None
    etcd_problem: str
    stopped: datetime | None  # when the lost site's last PostgreSQL container stopped
    unpromoted: Finding | None = None  # why Patroni promotes no node although etcd has a quorum

    @property
    def bound(self) -> LossBound:
        """The bounds of the possible data loss."""
        optime = self.etcd_state.optime if self.etcd_state else None
        ended = self.stopped is not None
        return compute_bound(self.remote.received, optime, self.stopped or self.at, ended=ended)


def assess(cluster: Cluster, node: str) -> Assessment:
    """Probe every node of the preferred site and the candidate, without changing anything.

    If etcd has no quorum, also rehearse its recreation on a copy of the remaining member's data.
    """
    members = [member.name for member in Etcd(cluster).members() if member.healthy]
    etcd_state, problem = (None, "") if members else _rehearse_quorum(cluster)
    keys = _read_keys(cluster) if members else etcd.Keys()
    return Assessment(
        at=datetime.now(UTC),
        lost=probe_lost_site(cluster),
        remote=read_candidate(cluster, node),
        quorum=tuple(members),
        etcd_state=etcd_state,
        etcd_problem=problem,
        stopped=stop_time(cluster.topology, lost_site(cluster.topology, cluster.pg)),
        unpromoted=diagnosis.nobody_promoted(cluster.topology, keys),
    )


def _read_keys(cluster: Cluster) -> etcd.Keys:
    """Return etcd's keys, or none with a warning if they cannot be read."""
    # A member still reports itself healthy just after the quorum is lost.
    with ignoring(CitadelleError):
        return etcd.read_keys(cluster)
    warn(
        "etcd ne rend pas ses clés : il n'a pas été possible de vérifier que Patroni peut basculer "
        "de lui-même (« invoke status »)."
    )
    return etcd.Keys()


def lost_site(topology: Topology, nodes: Iterable[str] = ()) -> tuple[str, ...]:
    """Return the nodes of the preferred datacentre, among ``nodes`` if they are given."""
    return tuple(node for node in nodes or topology.nodes if not topology.is_remote(node))


def remote_etcd_members(topology: Topology) -> tuple[str, ...]:
    """Return the etcd members outside the preferred datacentre."""
    return tuple(node for node in topology.etcd if topology.is_remote(node))


def probe_lost_site(cluster: Cluster) -> tuple[LostNode, ...]:
    """Return the current state of every node of the preferred datacentre."""
    states = containers.health(cluster)
    nodes = lost_site(cluster.topology)
    with ThreadPoolExecutor(len(nodes)) as pool:
        answers = list(pool.map(lambda node: probe(cluster, node), nodes))
    return tuple(
        LostNode(node, {c: states[c] for c in cluster.topology.services(node)}, *reply)
        for node, reply in zip(nodes, answers, strict=True)
    )


def probe(cluster: Cluster, node: str) -> tuple[str, bool]:
    """Probe a node; return its reply in French, and whether it may write or form a quorum."""
    if node in cluster.etcd:
        healthy = Etcd(cluster).member(node).healthy
        return ("a la majorité d'etcd", True) if healthy else ("", False)
    return _probe_postgres(cluster, node) if node in cluster.pg else ("", False)


def _probe_postgres(cluster: Cluster, node: str) -> tuple[str, bool]:
    try:
        row = Patroni(cluster).request(node, "GET", "/patroni").json()
        role = str(row.get("role", "?"))
        state = str(row.get("state", "?"))
    except (httpx.HTTPError, ValueError):
        # PostgreSQL may outlive Patroni, and nothing then proves that it refuses writes.
        is_open = _is_listening(cluster.topology, node)
        return ("PostgreSQL écoute, sans Patroni", True) if is_open else ("", False)
    reply = f"Patroni répond : {translate.role(role)}, {translate.state(state)}"
    return reply, role in (PatroniRole.PRIMARY, PatroniRole.MASTER)


def _is_listening(topology: Topology, node: str) -> bool:
    address, port = topology.inside(node, "pg"), topology.settings.pg_port
    try:
        if address.machine.ssh:
            redirection = f"exec 3<>/dev/tcp/{address}/{port}"
            ssh.run(address.machine, f"timeout {CONNECT_SECONDS} bash -c '{redirection}'")
        else:
            socket.create_connection((address, port), CONNECT_SECONDS).close()
    except (OSError, CitadelleError):
        return False
    return True


def query_candidate(cluster: Cluster, node: str) -> Candidate:
    """Ask a running node for its role and WAL positions, through Patroni and its local socket."""
    nothing = ReplicaProgress(None, None, None)
    try:
        row = Patroni(cluster).request(node, "GET", "/patroni").json()
        role = str(row.get("role", "?"))
        timeline = int(row.get("timeline") or 0)
        recovering, *values = postgres.run_sql(cluster.topology, node, POSITIONS).strip().split("|")
    except (httpx.HTTPError, ValueError, CitadelleError) as error:
        return Candidate(
            node, "?", 0, nothing, " ".join(str(error).split()) or type(error).__name__
        )
    if recovering != "t":
        return Candidate(node, role, timeline, nothing)
    return Candidate(node, role, timeline, parse_positions(*values))


def read_candidate(cluster: Cluster, node: str) -> Candidate:
    """Return a node's WAL positions, read from its data files if it does not answer."""
    if not (found := query_candidate(cluster, node)).problem:
        return found
    try:
        return Candidate(node, PatroniRole.REPLICA, *standby.read_data_files(cluster, node))
    except CitadelleError as error:
        return replace(found, problem=" ".join(str(error).split()))


def parse_positions(position: str, replayed: str, commit: str) -> ReplicaProgress:
    """Parse the values of POSITIONS; a NULL becomes None.

    A replica that restarted without its primary reports no received position, so the replayed
    position also counts as received.
    """
    first, second = (int(text) if text else None for text in (position, replayed))
    known = [value for value in (first, second) if value is not None]
    moment = datetime.fromtimestamp(float(commit), UTC) if commit else None
    return ReplicaProgress(max(known, default=None), second, moment)


def _rehearse_quorum(cluster: Cluster) -> tuple[MemberState | None, str]:
    last = remote_etcd_members(cluster.topology)
    if len(last) != 1:
        return None, ""
    try:
        return quorum.rehearse(cluster, last[0]), ""
    except (CitadelleError, ValueError) as error:
        return None, str(error)


def stop_time(topology: Topology, nodes: Iterable[str]) -> datetime | None:
    """Return when the last of these containers stopped; None if one runs or is unreachable."""
    ends = []
    for node in nodes:
        try:
            state = engine.containers.get(topology.container(node))
        except CitadelleError:
            return None
        if state.running:
            return None
        # Round up to the second, so that the result is an upper bound.
        ends.append(state.finished.replace(microsecond=0) + timedelta(seconds=1))
    return max(ends, default=None)
