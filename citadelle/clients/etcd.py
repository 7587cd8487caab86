"""Query etcd's members, and read and write the keys of Patroni, failover agents and monitors.

Every request uses the JSON gateway and the operator's certificate (empty CN). Passwords travel only
in request bodies, over TLS.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

import httpx

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import https
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.credentials import PATRONI_USER
from citadelle.model.topology.inventory import possible_names
from citadelle.shared.etcd_keys import HEALTH, QUARANTINE, SUCCESSION

# Three members that start together elect a leader within seconds, even on two slow cores.
QUORUM_SECONDS = 60
AUTHENTICATE = "/auth/authenticate"
# These keys describe the last primary. The shared configuration is not among them.
LEADER_STATE_KEYS = (
    "failover",
    "history",
    "leader",
    "members/",
    "status",
    SUCCESSION,
    "sync",
)

# A QUARANTINE key holds the node that `invoke failover` promoted, or tells that a restore is doing
# or has done without this one, that its site was lost, or that its WAL has diverged.
RESTORING, RESTORED, SITE_LOST = "restoring ", "restored", "site-lost"
DIVERGED = "diverged"


@dataclass(frozen=True)
class Member:
    """The state of one etcd member. A ``learner`` does not vote or count toward the quorum."""

    name: str
    healthy: bool
    leader: bool
    learner: bool = False
    # With a NOSPACE or CORRUPT alarm, the member answers but rejects writes.
    alarm: str = ""

    @property
    def problem(self) -> str:
        """The reason why the member is unhealthy, in French."""
        if self.alarm == "NOSPACE":
            return (
                "etcd est plein (NOSPACE), aucune bascule n'est possible : « invoke etcd.repair »"
            )
        if self.alarm:
            return f"etcd refuse d'écrire ({self.alarm}) : « invoke etcd.repair --reset »"
        return f"{self.name} ne répond pas"


class Etcd:
    """A client that sends each request to the first etcd member that answers."""

    def __init__(self, cluster: Cluster, nodes: Sequence[str] = ()) -> None:
        self.topology = cluster.topology
        self.nodes = nodes or cluster.topology.present(cluster.etcd) or cluster.etcd
        self.tls = https.context(cluster.home, "dcs-client")
        self.token = ""
        self._login: dict[str, object] = {}

    def member(self, node: str) -> Member:
        """Return the health and the role of one member."""
        if not self.topology.is_present(node):
            return Member(node, healthy=False, leader=False)
        try:
            health = self._get(node, "/health").json()
            metrics = self._get(node, "/metrics").text
        except (httpx.HTTPError, ValueError):
            return Member(node, healthy=False, leader=False)
        leader, learner = (
            f"\netcd_server_is_{role} 1\n" in metrics for role in ("leader", "learner")
        )
        healthy = health.get("health") == "true"
        alarm = str(health.get("reason", "")).partition("ALARM ")[2]
        alarm = alarm if alarm in ("NOSPACE", "CORRUPT") else ""
        return Member(node, healthy, leader and (healthy or bool(alarm)), learner, alarm)

    def cluster_version(self, node: str) -> str:
        """Return the quorum's version as a member knows it, or nothing if it does not answer."""
        try:
            return str(self._get(node, "/version").json().get("etcdcluster", ""))
        except (httpx.HTTPError, ValueError):
            return ""

    def metrics(self, node: str) -> str:
        """Return a member's Prometheus metrics; raise CitadelleError if it does not answer."""
        try:
            return self._get(node, "/metrics").text
        except httpx.HTTPError:
            raise CitadelleError(f"{node} ne répond pas") from None

    def counter(self, node: str, name: str) -> int | None:
        """Return a member's counter by its Prometheus name, or None if it does not answer."""
        try:
            lines = self._get(node, "/metrics").text.splitlines()
        except httpx.HTTPError:
            return None
        return next(
            (int(float(line.split()[1])) for line in lines if line.startswith(f"{name} ")), None
        )

    def members(self) -> list[Member]:
        """Return every member of the topology."""
        with ThreadPoolExecutor(len(self.topology.etcd)) as pool:
            return [*pool.map(self.member, self.topology.etcd)]

    def call(self, path: str, body: dict[str, object], nodes: Sequence[str] = ()) -> dict[str, Any]:
        """Send one ``/v3`` request to the first of ``nodes`` (default: the client's) to answer.

        Raises:
            CitadelleError: with etcd's message, or when no member answers.
        """
        for node in nodes or self.nodes:
            with ignoring(httpx.HTTPError):
                return self._call(node, path, body)
        raise CitadelleError(
            f"Aucun membre etcd ne répond : voir « invoke logs --node {self.nodes[0]} »."
        )

    def login(self, user: str, password: str) -> None:
        """Use this user for the calls that follow."""
        self.token, self._login = "", {"name": user, "password": password}
        self.token = self.call(AUTHENTICATE, self._login)["token"]

    def _call(self, node: str, path: str, body: dict[str, object]) -> dict[str, Any]:
        """Post a request, logging in again if the token expired or has not replicated yet."""
        try:
            return self._post(node, path, body, self.token)
        except EtcdError as error:
            if not self.token or "invalid auth token" not in str(error):
                raise
        self.token = self._post(node, AUTHENTICATE, self._login, "")["token"]
        return self._post(node, path, body, self.token)

    def _post(self, node: str, path: str, body: dict[str, object], token: str) -> dict[str, Any]:
        headers = {"Authorization": token} if token else {}
        response = self._request(node, "POST", f"/v3{path}", body=body, headers=headers)
        try:
            answer: dict[str, Any] = response.json()
        except ValueError as error:
            # Such a member counts as one that does not answer, so the next one is asked.
            raise httpx.DecodingError(str(error)) from error
        if response.status_code != httpx.codes.OK:
            raise EtcdError(str(answer.get("message", answer)))
        return answer

    def move_leader(self, leader: str, target: str) -> None:
        """Transfer the leadership, as root. Only the leader accepts MoveLeader (etcd 3.5)."""
        found = self.call("/cluster/member/list", {})["members"]
        number = next(member["ID"] for member in found if member["name"] == target)
        self.call("/maintenance/transfer-leadership", {"targetID": number}, (leader,))

    def _get(self, node: str, path: str) -> httpx.Response:
        return self._request(node, "GET", path)

    def _request(self, node: str, method: str, path: str, **options: Any) -> httpx.Response:  # noqa: ANN401  # passed on
        address = self.topology.inside(node, "dcs")
        port = self.topology.settings.etcd_client_port
        return https.request(self.tls, method, address, port, path, server_name=node, **options)


class EtcdError(CitadelleError):
    """etcd refused a request. The message comes from etcd."""


def as_root(cluster: Cluster, through: Sequence[str] = ()) -> Etcd:
    """Return an etcd client that is logged in as root."""
    client = Etcd(cluster, through)
    client.login("root", cluster.settings.etcd_root_password.reveal())
    return client


def alarms(cluster: Cluster) -> list[str]:
    """Return the alarm that blocks writes, in French, from the first member that answers."""
    members = map(Etcd(cluster).member, cluster.etcd)
    first = next((m for m in members if m.healthy or m.alarm), None)
    return [first.problem] if first and first.alarm else []


def wait_quorum(cluster: Cluster, but: Sequence[str] = ()) -> None:
    """Wait until there is one leader and every present member not in ``but`` is healthy."""
    client = Etcd(cluster)

    def missing() -> str | None:
        members = [m for m in client.members() if m.name in client.nodes and m.name not in but]
        if all(m.healthy for m in members) and sum(m.leader for m in members) == 1:
            return None
        if alarmed := next((m for m in members if m.alarm), None):
            raise CitadelleError(f"{alarmed.problem}.")
        return ", ".join(f"{m.name} muet" for m in members if not m.healthy) or "pas de leader"

    advice = "Voir « invoke logs --node etcd1 » ; un membre abîmé : « invoke node.rebuild »."
    wait_until(missing, "Quorum d'etcd", QUORUM_SECONDS, advice)


def initialized(cluster: Cluster) -> bool:
    """Tell whether Patroni has ever bootstrapped the cluster, from its `initialize` key."""
    return _value(cluster, "initialize") is not None


def lock_holder(cluster: Cluster) -> str | None:
    """Return the node that holds the leader lock, whether or not it is reachable."""
    return _value(cluster, "leader")


def _value(cluster: Cluster, name: str) -> str | None:
    """Return the value of one of Patroni's keys, or None if it is absent."""
    key = key_of(f"{prefix(cluster.topology)}{name}")
    found = as_root(cluster).call("/kv/range", key).get("kvs", [])
    return base64.b64decode(found[0]["value"]).decode() if found else None


def prefix(topology: Topology) -> str:
    """Return the prefix of Patroni's keys. The trailing slash excludes ``<scope>2``."""
    return f"/service/{topology.settings.cluster_name}/"


def key_of(text: str) -> dict[str, object]:
    """Return one key in the API's encoding."""
    return {"key": _b64(text.encode())}


def range_of(text: str) -> dict[str, object]:
    """Return the key and range end of a prefix, in the API's encoding."""
    key = text.encode()
    end = key[:-1] + bytes([key[-1] + 1])
    return {"key": _b64(key), "range_end": _b64(end)}


def forget_primary(cluster: Cluster, identifier: str = "", quarantined: Sequence[str] = ()) -> None:
    """Delete Patroni's record of a former primary, whose WAL position no longer applies.

    ``identifier`` is the system identifier of the new data, if they come from another cluster.
    Only the ``quarantined`` nodes stay in quarantine.
    """
    client = as_root(cluster)
    start = prefix(cluster.topology)
    released = [QUARANTINE + node for node in possible_names("pg") if node not in quarantined]
    for name in (*LEADER_STATE_KEYS, *released):
        key = f"{start}{name}"
        client.call("/kv/deleterange", range_of(key) if name.endswith("/") else key_of(key))
    if identifier:
        client.call("/kv/put", key_of(f"{start}initialize") | {"value": _b64(identifier.encode())})


def _b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


@dataclass(frozen=True)
class Keys:
    """A snapshot of the values and revisions of the keys, by name under the cluster's prefix."""

    texts: Mapping[str, str] = field(default_factory=dict)
    revisions: Mapping[str, str] = field(default_factory=dict)

    def below(self, folder: str) -> dict[str, str]:
        """Return the values of the keys that start with ``folder``, by the rest of the name."""
        return {k.removeprefix(folder): v for k, v in self.texts.items() if k.startswith(folder)}

    def json(self, name: str) -> dict[str, Any]:
        """Return a key's JSON object, or an empty one if it is absent or not an object."""
        try:
            found = json.loads(self.texts.get(name, "{}"))
        except ValueError:
            return {}
        return found if isinstance(found, dict) else {}

    @property
    def complete(self) -> list[str]:
        """The last primary and its synchronous standbys, which have every acknowledged write."""
        sync = self.json("sync")
        names = f"{sync.get('leader') or ''},{sync.get('sync_standby') or ''}"
        return [name for name in names.split(",") if name]

    def damaged(self, node: str) -> bool:
        """Tell whether a node has reported a page checksum failure."""
        return bool(self.json(HEALTH + node).get("checksum_failures"))


def read_keys(cluster: Cluster) -> Keys:
    """Read all the cluster's keys in one request. Raise CitadelleError if etcd does not answer."""
    client = Etcd(cluster)
    start = prefix(cluster.topology)
    client.login(PATRONI_USER, cluster.settings.etcd_patroni_password.reveal())
    found = client.call("/kv/range", range_of(start)).get("kvs", [])
    rows = {decoded(row["key"]).removeprefix(start): row for row in found}
    return Keys(
        {name: decoded(row.get("value", "")) for name, row in rows.items()},
        {name: row["mod_revision"] for name, row in rows.items()},
    )


def write_keys(client: Etcd, seen: Keys, values: Mapping[str, str]) -> None:
    """Write keys atomically. Raise CitadelleError if `leader` or `sync` changed since ``seen``."""
    start = prefix(client.topology)
    same = [
        key_of(start + name) | {"target": "MOD", "mod_revision": seen.revisions.get(name, "0")}
        for name in ("leader", "sync")
    ]
    transaction = {"compare": same, "success": puts(client.topology, values)}
    if not client.call("/kv/txn", transaction).get("succeeded"):
        raise CitadelleError("Un nœud vient de prendre le verrou : voir « invoke status ».")


def puts(topology: Topology, values: Mapping[str, str]) -> list[object]:
    """Return the requests of a transaction that writes these keys."""
    return [
        {"request_put": key_of(prefix(topology) + name) | {"value": _b64(text.encode())}}
        for name, text in values.items()
    ]


def put_key(cluster: Cluster, name: str, text: str) -> None:
    """Write one key, regardless of which node is the leader."""
    value = {"value": base64.b64encode(text.encode()).decode()}
    as_root(cluster).call("/kv/put", key_of(prefix(cluster.topology) + name) | value)


def delete_keys(cluster: Cluster, *names: str) -> None:
    """Delete these keys if they exist."""
    client = as_root(cluster)
    for name in names:
        client.call("/kv/deleterange", key_of(prefix(cluster.topology) + name))


def decoded(text: str) -> str:
    """Decode a base64 key or value, replacing bytes that are not valid UTF-8."""
    return base64.b64decode(text).decode(errors="replace")
