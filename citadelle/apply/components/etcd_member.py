"""Manage etcd's members: add or replace one, remove one, and move the leadership.

The other members refuse a member without data that starts with ``initial-cluster-state: new`` («
has already been bootstrapped »). The quorum must remove it and add a new one at the same address,
and the member must start once with ``existing`` (etcd operations guide, « Replace a failed member
»). It receives the authentication settings again with the data.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any, NotRequired, TypedDict

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, warn
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.etcd import Etcd, EtcdError, as_root
from citadelle.clients.oneoff import namespace, volume_files
from citadelle.clients.oneoff.confined import WRITE_ANY
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import UID, Role
from citadelle.observe.diagnosis import better_etcd_leader

# Relative to the volume: `data-dir` of config/etcd/etcd.yml.j2 without its mount point. A member
# without WAL starts as a new one, whatever else it left there (server/etcdserver/bootstrap.go).
DATA = "etcd"
WAL = f"{DATA}/member/wal"
# Enough to transfer a snapshot of a few MiB over a local network.
MEMBER_SECONDS = 60
LOGIN_SECONDS = 30
LEADER_SECONDS = 10
STOP_SECONDS = 60
# The delivered file is 0400 in a directory 0500; sed writes a new one beside it, same owner.
# A member that joins must list those that are there, and no others (etcd: « member count is
# unequal »).
STATE = """
sed -i -e "s/^initial-cluster-state: .*/initial-cluster-state: $1/" \\
  -e "s|^initial-cluster: .*|initial-cluster: $2|" /volume/etcd.yml
"""

# The target first catches up with the Raft log: one election timeout (config/etcd), on slow cores.
TRANSFER_SECONDS = 10.0


class ListedMember(TypedDict):
    """One member in the quorum's own list. etcd leaves out the values that are empty or false."""

    ID: str
    peerURLs: list[str]
    # A member has no name until it has started once.
    name: NotRequired[str]
    isLearner: NotRequired[bool]


def root_client(cluster: Cluster, through: Sequence[str]) -> Etcd:
    """Return a client logged in as root through these members; retry, as a busy etcd is slow."""
    client = Etcd(cluster, through)
    password = cluster.settings.etcd_root_password.reveal()

    def refused() -> str | None:
        try:
            client.login("root", password)
        except CitadelleError as error:
            return str(error)
        return None

    wait_until(refused, "Connexion à etcd", LOGIN_SECONDS, "Voir « invoke status ».")
    return client


def has_data(cluster: Cluster, node: str) -> bool:
    """Tell whether a member has its WAL, and so would start with its existing identity."""
    return bool(volume_files.content(cluster, node, WAL, UID[Role.ETCD]))


def wipe(cluster: Cluster, node: str, image: str = "") -> None:
    """Delete the data of a member that does not run."""
    volume_files.wipe(cluster, node, DATA, UID[Role.ETCD], image)


def replace(cluster: Cluster, node: str, client: Etcd) -> None:
    """Wipe a member and add it to the quorum again; ``client`` is logged in as root.

    It joins as a learner, which has no vote, so a member that fails to start cannot cost the
    majority (etcd documentation, « Learner »). An interrupted replacement starts over.
    """
    topology, container = cluster.topology, cluster.topology.container(node)
    # Stop it explicitly: a container in a restart loop would come back between two steps.
    engine.containers.stop(container, grace=STOP_SECONDS)
    _remove_member(client, topology, node)
    # Wipe only after the quorum has removed the member: until then its data may be needed.
    wipe(cluster, node)
    body = {"peerURLs": [peer_url(topology, node)], "isLearner": True}
    learner: ListedMember = _change_membership(client, node, "/cluster/member/add", body)["member"]
    there = urls(client)
    present = [
        known for known in topology.etcd if known == node or peer_url(topology, known) in there
    ]
    set_initial_cluster(cluster, node, "existing", present)
    # Start the pause container first: on a lost site, it was stopped with the rest.
    engine.containers.start(namespace.owner(topology, node), container)
    wait_until(
        lambda: _unpromoted(client, learner["ID"]),
        f"{node} de retour dans le quorum",
        MEMBER_SECONDS,
        f"Voir « invoke logs --node {node} ».",
    )
    set_initial_cluster(cluster, node, "new", topology.etcd)


def ensure_listed_leader(cluster: Cluster) -> None:
    """Transfer the leadership to a member of machines.yml, if the leader is no longer listed."""
    client, candidate = root_client(cluster, cluster.etcd), cluster.etcd[0]
    number = client.call("/maintenance/status", {})["leader"]
    leader = next(member["name"] for member in members(client) if member["ID"] == number)
    if leader not in cluster.etcd:
        client.move_leader(leader, candidate)
        wait_until(
            lambda: None if client.member(candidate).leader else leader,
            "Leader etcd",
            LEADER_SECONDS,
        )


def leave(cluster: Cluster, node: str) -> None:
    """Remove from the quorum a member that is not the leader."""
    _remove_member(root_client(cluster, cluster.etcd), cluster.topology, node)


def _remove_member(client: Etcd, topology: Topology, node: str) -> None:
    """Remove a member from the quorum, if it is there."""
    for member in members(client):
        if member["peerURLs"] == [peer_url(topology, node)]:
            _change_membership(client, node, "/cluster/member/remove", {"ID": member["ID"]})


def _change_membership(
    client: Etcd, node: str, path: str, body: dict[str, object]
) -> dict[str, Any]:
    """Add or remove a member, retrying until another voter accepts, and return etcd's answer.

    A voter refuses until it has been connected to the others for five seconds (etcd's
    strict-reconfig-check; HealthInterval in server/etcdserver/server.go). Voters are asked in turn:
    after a late dial timeout, one may consider a working peer inactive for good (etcd issue 14523).
    """
    answers: list[dict[str, Any]] = []
    names = (member.get("name") for member in members(client) if not member.get("isLearner"))
    voters = deque(name for name in names if name != node and name in client.topology.etcd)

    def refused() -> str | None:
        try:
            answers.append(client.call(path, body, tuple(voters)))
        except EtcdError as error:
            voters.rotate()
            return str(error)
        return None

    wait_until(refused, "Changement des membres d'etcd", MEMBER_SECONDS, "« invoke status ».")
    return answers[-1]


def members(client: Etcd) -> list[ListedMember]:
    """Return the quorum's own list of its members, learners included."""
    listed: list[ListedMember] = client.call("/cluster/member/list", {})["members"]
    return listed


def urls(client: Etcd) -> set[str]:
    """Return the peer URLs of all members."""
    return {url for member in members(client) for url in member["peerURLs"]}


def peer_url(topology: Topology, node: str) -> str:
    """Return a member's peer URL, spelled as in its configuration."""
    return f"https://{node}:{topology.settings.etcd_peer_port}"


def _unpromoted(client: Etcd, member: str) -> str | None:
    """Try to promote a learner to a voter; return etcd's error as long as it is not in sync."""
    try:
        client.call("/cluster/member/promote", {"ID": member})
    except EtcdError as error:
        return str(error)
    return None


def set_initial_cluster(
    cluster: Cluster, node: str, word: str, present: Sequence[str], image: str = ""
) -> None:
    """Write ``initial-cluster-state`` and ``initial-cluster`` in a member's configuration."""
    peers = ",".join(f"{name}={peer_url(cluster.topology, name)}" for name in present)
    volume_files.run(
        cluster, f"conf-{node}", STATE, word, peers, user=0, rights=WRITE_ANY, image=image
    )


def place_leader(cluster: Cluster, steps: Steps) -> None:
    """Move etcd's leader to the preferred datacentre and out of the primary's rack, if needed.

    ``etcdN`` and ``pgN`` of one datacentre are assumed to share a rack. Losing both leaders at once
    forces an etcd election, which renews the dead primary's lease in full (etcd 3.5,
    ``lessor.Promote``) and so delays the failover.

    A failure only prints a warning, because nothing that runs depends on where the leader is.
    """
    problem = ""
    with steps.step("Leader etcd hors du rack du primaire"):
        try:
            _place_leader(cluster)
        except CitadelleError as error:
            problem = str(error)
    if problem:
        warn(f"Leader etcd laissé où il est : {problem}")


def _place_leader(cluster: Cluster) -> None:
    primary = Patroni(cluster).leader()
    if not primary:
        return
    target = better_etcd_leader(cluster.topology, primary, Etcd(cluster).members())
    if target:
        transfer_leadership(cluster, target)


def transfer_leadership(cluster: Cluster, target: str) -> None:
    """Transfer etcd's leadership to a member, unless it is already the leader.

    Raises:
        CitadelleError: if etcd has no leader, or the member does not become the leader.
    """
    etcd = Etcd(cluster)
    leader = next((m.name for m in etcd.members() if m.leader), None)
    if leader is None:
        raise CitadelleError("etcd n'a pas de leader : voir « invoke status ».")
    if leader == target:
        return
    as_root(cluster).move_leader(leader, target)

    def missing() -> str | None:
        return None if etcd.member(target).leader else f"{target} ne mène pas encore"

    wait_until(missing, "Leader etcd", TRANSFER_SECONDS)
