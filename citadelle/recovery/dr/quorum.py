"""Recreate etcd's quorum from the last remaining member, keeping its data.

The member starts once, without a network, with ``force-new-cluster`` (etcd operations guide,
"Disaster recovery"). Users, roles and keys are kept. The other members are recorded as removed: one
that comes back gets HTTP 410 on its first exchange and stops before any election. This is what
prevents a returning site from having its own primary.

The rehearsal does the same on an in-memory copy. It shows whether the recreation will work, and
reads the member's keys, which is otherwise impossible because logging in needs a quorum.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NotRequired, TypedDict

import yaml

from citadelle import pki
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.etcd import SITE_LOST, Etcd, EtcdError, Keys, prefix, puts, range_of
from citadelle.clients.oneoff.confined import Confined, Tmpfs, Volume, labels
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.etcd_keys import QUARANTINE, TIMELINES

# Reading the WAL and a single-member election take a few seconds on two slow cores.
ONCE_SECONDS = 60
# The whole script also copies the data, sends the queries and stops etcd.
RUN_SECONDS = 120
# This is the time allowed for the member to restart on its own data.
SINGLE_SECONDS = 60
# The tmpfs holds twice the data: the copy, and etcd's own WAL files of 64 MiB each.
COPY_SIZE = "1g"

SCRIPT = shell.load(__file__, "query_member.sh")


class Answer(TypedDict, total=False):
    """One of etcd's responses to SCRIPT. It only has the key of its request, if that succeeded."""

    token: str
    members: list[MemberRow]
    users: list[str]
    roles: list[str]
    kvs: list[KeyRow]


class MemberRow(TypedDict):
    """A member of the recreated quorum."""

    name: str


class KeyRow(TypedDict):
    """A key and its value, both in base64. etcd omits an empty value."""

    key: str
    value: NotRequired[str]


@dataclass(frozen=True)
class MemberState:
    """What an etcd member's data say about the cluster that it belonged to.

    ``optime`` is the primary's last WAL position recorded by Patroni, in bytes.
    """

    members: tuple[str, ...]
    users: frozenset[str]
    roles: frozenset[str]
    open_to_all: bool
    leader: str
    optime: int | None
    # The name of the key that holds the highest timeline in use, and that timeline.
    timeline_key: str = ""
    timeline: int = 0
    quarantined: frozenset[str] = frozenset()


def rehearse(cluster: Cluster, node: str) -> MemberState:
    """Recreate the quorum on an in-memory copy and return its state; nothing is changed.

    Raises:
        CitadelleError: if no quorum can be made from the member's data.
    """
    return _parse_state(cluster.topology, _force_new_cluster(cluster, node, copy=True))


def recreate(cluster: Cluster, node: str, taken: int, margin: int) -> MemberState:
    """Make the node the only member of its quorum, restart it, and return its state.

    The next promotion will skip ``margin`` timelines beyond ``taken`` and those that etcd knows.
    The lost site's nodes go into quarantine, or pg_rewind would erase their last commits. Both are
    recorded while the member has no network, since a synchronous standby promotes itself as soon
    as it finds a quorum.

    Raises:
        CitadelleError: if it does not come up, or no longer requires authentication.
    """
    known = rehearse(cluster, node)
    topology = cluster.topology
    lost = {name for name in topology.pg if not topology.is_remote(name)}
    values = {QUARANTINE + name: SITE_LOST for name in sorted(lost - known.quarantined)}
    values[known.timeline_key] = json.dumps({"timeline": max(taken, known.timeline) + margin})
    engine.containers.stop(topology.container(node), grace=30)
    answers = _force_new_cluster(cluster, node, copy=False, put=puts(topology, values))
    found = _parse_state(topology, answers)
    if found.timeline < taken + margin or lost - found.quarantined:
        raise CitadelleError(
            f"{node} n'a pas inscrit la timeline de la promotion et la quarantaine du centre "
            "perdu : relancez la même commande."
        )
    engine.containers.start(cluster.topology.container(node))
    wait_until(
        lambda: None if is_sole_member(cluster, node) else "pas de leader, ou d'autres membres",
        f"{node} seul membre du quorum",
        SINGLE_SECONDS,
        f"Voir « invoke logs --node {node} ».",
    )
    _require_authentication(cluster, node)
    return found


def is_sole_member(cluster: Cluster, node: str) -> bool:
    """Tell whether the node is known to be the leader and the only member of its quorum."""
    try:
        return has_own_quorum(cluster, node)
    except CitadelleError:
        return False


def has_own_quorum(cluster: Cluster, node: str) -> bool:
    """Tell whether the node leads a quorum of which it is the only member.

    Raises:
        CitadelleError: if it is a leader, and its members cannot be read.
    """
    client = Etcd(cluster, (node,))
    if not client.member(node).leader:
        return False
    try:
        client.login("root", cluster.settings.etcd_root_password.reveal())
        names = [member["name"] for member in client.call("/cluster/member/list", {})["members"]]
    except CitadelleError as error:
        raise CitadelleError(
            f"{node} ne dit pas s'il a son propre quorum, et aucune donnée n'a été remplacée : "
            f"{error}\nVérifiez ETCD_ROOT_PASSWORD dans .env, puis relancez la même commande."
        ) from None
    return names == [node]


def _require_authentication(cluster: Cluster, node: str) -> None:
    """Raise CitadelleError if etcd answers an unauthenticated request."""
    client = Etcd(cluster, (node,))
    try:
        client.call("/kv/range", range_of(prefix(cluster.topology)))
    except EtcdError:
        return
    raise CitadelleError(
        f"{node} répond sans authentification : rien n'est promu. Voir docs/pra.md."
    )


def problems(etcd_state: MemberState, node: str) -> list[str]:
    """Return what is wrong with a recreated quorum, in French."""
    found = []
    if etcd_state.members != (node,):
        found.append(f"membres du quorum : {', '.join(etcd_state.members)}")
    if etcd_state.open_to_all:
        found.append("l'authentification d'etcd est éteinte")
    if missing := {"root", "patroni"} - etcd_state.users:
        found.append(f"utilisateurs d'etcd absents : {', '.join(sorted(missing))}")
    if missing := {"root", "patroni"} - etcd_state.roles:
        found.append(f"rôles d'etcd absents : {', '.join(sorted(missing))}")
    return found


def configuration(cluster: Cluster, node: str, *, copy: bool) -> dict[str, Any]:
    """Return the member's configuration, adapted for one start with ``force-new-cluster``."""
    container = next(
        c for c in cluster.topology.containers if c.name == node and c.role is Role.ETCD
    )
    texts = render.files(cluster.topology, container, pki.fingerprint(cluster.home))
    found: dict[str, Any] = yaml.safe_load(texts["etcd.yml"])
    s = cluster.settings
    # Listen on loopback: without a network, the member's own address does not exist.
    found["listen-peer-urls"] = f"https://127.0.0.1:{s.etcd_peer_port}"
    found["listen-client-urls"] = f"https://127.0.0.1:{s.etcd_client_port}"
    found["listen-metrics-urls"] = f"https://127.0.0.1:{s.etcd_metrics_port}"
    found["force-new-cluster"] = True
    # The script's standard output carries etcd's responses, and nothing else.
    found["log-outputs"] = ["stderr"]
    if copy:
        found["data-dir"] = "/tmp/data"  # noqa: S108  # the container's tmpfs
    return found


def _force_new_cluster(
    cluster: Cluster, node: str, *, copy: bool, put: Sequence[object] = ()
) -> list[Answer]:
    """Run SCRIPT on the member's data or on a copy, and return its responses in order."""
    s = cluster.settings
    name = cluster.topology.container(f"{node}-{'copie' if copy else 'reprise'}")
    engine.containers.remove(name)
    login = {"name": "root", "password": s.etcd_root_password.reveal()}
    query = range_of(prefix(cluster.topology))
    parts = (login, {"success": put}, query, configuration(cluster, node, copy=copy))
    text = "\n".join(json.dumps(part) for part in parts)
    command = ("sh", "-c", SCRIPT, "sh", str(s.etcd_client_port), str(ONCE_SECONDS))
    member = _container(cluster, node, name, copy=copy)
    try:
        output = member.run(*command, stdin=text.encode(), seconds=RUN_SECONDS)
    finally:
        engine.containers.remove(name)
    return [json.loads(line) for line in output.splitlines() if line.strip()]


def _container(cluster: Cluster, node: str, name: str, *, copy: bool) -> Confined:
    """Return a container with the member's files and data; the data are read-only for a copy."""
    uid = UID[Role.ETCD]
    data = "/source" if copy else "/var/lib/citadelle"
    mounts = (
        Tmpfs(owner=uid, options=f"size={COPY_SIZE}"),
        Volume(f"{cluster.name}_conf-{node}", "/etc/citadelle", read_only=True),
        Volume(f"{cluster.name}_data-{node}", data, read_only=copy),
    )
    image = engine.containers.get(cluster.topology.container(node)).image_id
    return Confined(image, user=f"{uid}:{uid}", name=name, mounts=mounts, labels=labels(cluster))


def _parse_state(topology: Topology, answers: list[Answer]) -> MemberState:
    anonymous, login, members, users, roles, keys = answers
    if "users" not in anonymous and "token" not in login:
        raise CitadelleError(
            "etcd refuse ETCD_ROOT_PASSWORD de .env, changé depuis (« invoke rotate ») : prenez le "
            ".env du dernier coffre. Rien n'a été touché."
        )
    values = {}
    for row in keys.get("kvs", []):
        key = base64.b64decode(row["key"]).decode().removeprefix(prefix(topology))
        values[key] = base64.b64decode(row.get("value", "")).decode()
    timeline_key = f"{TIMELINES}{values.get('initialize')}"
    return MemberState(
        members=tuple(sorted(member["name"] for member in members["members"])),
        users=frozenset(users.get("users", [])),
        roles=frozenset(roles.get("roles", [])),
        open_to_all="users" in anonymous,
        leader=values.get("leader", ""),
        optime=_optime(values.get("status", "")),
        timeline_key=timeline_key,
        timeline=int(json.loads(values.get(timeline_key, "{}")).get("timeline", 0)),
        quarantined=frozenset(Keys(values).below(QUARANTINE)),
    )


def _optime(status: str) -> int | None:
    """Return the LSN in Patroni's ``/status`` key, or None if it is missing."""
    try:
        return int(json.loads(status)["optime"])
    except (ValueError, KeyError, TypeError):
        return None
