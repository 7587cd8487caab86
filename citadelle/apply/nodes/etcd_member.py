"""etcd's members: one taken into the quorum, for the first time or without its data; one let go.

A member without data that starts with ``initial-cluster-state: new`` is refused by the others
(« has already been bootstrapped »): the quorum must forget it, expect a new one at the same
address, and the member must start once with ``existing`` (etcd operations guide, « Replace a
failed member »). The quorum's authentication comes back to it with the data.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine, namespace, volumes
from citadelle.clients.confined import WRITE_ANY
from citadelle.clients.etcd import Etcd, EtcdError
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import UID, Role

# Relative to the volume: `data-dir` of config/etcd/etcd.yml.j2 without its mount point. A member
# without WAL starts as a new one, whatever else it left there (server/etcdserver/bootstrap.go).
DATA = "etcd"
WAL = f"{DATA}/member/wal"
# A snapshot of a few Mio over a local network.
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


def root(cluster: Cluster, through: Sequence[str]) -> Etcd:
    """Return etcd's root, asking these members; a login takes etcd a while on a busy machine."""
    client, password = Etcd(cluster, through), cluster.settings.etcd_root_password.reveal()

    def refused() -> str | None:
        try:
            client.login("root", password)
        except CitadelleError as error:
            return str(error)
        return None

    wait_until(refused, "Connexion à etcd", LOGIN_SECONDS, "Voir « invoke status ».")
    return client


def has_data(cluster: Cluster, node: str) -> bool:
    """Tell whether a member would start as itself."""
    return bool(volumes.content(cluster, node, WAL, UID[Role.ETCD]))


def wipe(cluster: Cluster, node: str) -> None:
    """Delete the data of a member that does not run."""
    volumes.wipe(cluster, node, DATA, UID[Role.ETCD])


def replace(cluster: Cluster, node: str, client: Etcd) -> None:
    """Wipe a member and have the quorum, through its root, take it in anew.

    First as a learner, which has no vote: a member that does not come up cannot cost the
    majority (etcd documentation, « Learner »). Done again from the start when interrupted.
    """
    topology, container = cluster.topology, cluster.topology.container(node)
    # Stopped by hand: one that restarts in a loop would come back between two steps.
    engine.containers.stop(container, grace=STOP_SECONDS)
    _let_go(client, topology, node)
    # Once the quorum has let it go: until then its data may still be needed.
    wipe(cluster, node)
    body = {"peerURLs": [peer_url(topology, node)], "isLearner": True}
    own = _agreed(client, node, "/cluster/member/add", body)["member"]["ID"]
    there = urls(client)
    present = [
        known for known in topology.etcd if known == node or peer_url(topology, known) in there
    ]
    start_as(cluster, node, "existing", present)
    # Its network first: a lost site's was stopped with the rest.
    engine.containers.start(namespace.holder(topology, node), container)
    wait_until(
        lambda: _unpromoted(client, own),
        f"{node} de retour dans le quorum",
        MEMBER_SECONDS,
        f"Voir « invoke logs --node {node} ».",
    )
    start_as(cluster, node, "new", topology.etcd)


def lead_within(cluster: Cluster) -> None:
    """Hand the leadership to a member that is described, if another one has it."""
    client, candidate = root(cluster, cluster.etcd), cluster.etcd[0]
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
    """Have the quorum go on without a member that does not lead."""
    _let_go(root(cluster, cluster.etcd), cluster.topology, node)


def _let_go(client: Etcd, topology: Topology, node: str) -> None:
    """Remove a member from the quorum, if it is there."""
    for member in members(client):
        if member["peerURLs"] == [peer_url(topology, node)]:
            _agreed(client, node, "/cluster/member/remove", {"ID": member["ID"]})


def _agreed(client: Etcd, node: str, path: str, body: dict[str, object]) -> dict[str, Any]:
    """Add or remove a member, once one of the other voters admits it, and return its answer.

    A voter refuses until it has been connected to the others for five seconds (etcd's
    strict-reconfig-check; HealthInterval in server/etcdserver/server.go). Each is asked in turn:
    after a late dial timeout, one takes a working peer for inactive for good (etcd issue 14523).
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


def members(client: Etcd) -> list[dict[str, Any]]:
    """Return the quorum's own list of its members, learners included."""
    found: list[dict[str, Any]] = client.call("/cluster/member/list", {})["members"]
    return found


def urls(client: Etcd) -> set[str]:
    """Return the addresses of all members, for their peers."""
    return {url for member in members(client) for url in member["peerURLs"]}


def peer_url(topology: Topology, node: str) -> str:
    """Return a member's address for its peers, as its configuration spells it."""
    return f"https://{node}:{topology.settings.etcd_peer_port}"


def _unpromoted(client: Etcd, member: str) -> str | None:
    """Give the vote to a learner; return etcd's words as long as it is not in sync."""
    try:
        client.call("/cluster/member/promote", {"ID": member})
    except EtcdError as error:
        return str(error)
    return None


def start_as(cluster: Cluster, node: str, word: str, present: Sequence[str]) -> None:
    """Say in a member's configuration whether its cluster is ``new``, and who is there."""
    peers = ",".join(f"{name}={peer_url(cluster.topology, name)}" for name in present)
    volumes.run(cluster, f"conf-{node}", STATE, word, peers, user=0, rights=WRITE_ANY)
