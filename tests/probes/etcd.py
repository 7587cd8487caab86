"""Call etcd as each of its users, through the JSON gateway."""

from __future__ import annotations

import base64
import json
from typing import Any

import httpx

from citadelle.clients.etcd import Etcd, prefix
from citadelle.model.cluster import Cluster
from citadelle.model.topology.credentials import PATRONI_USER
from tests.probes import https

# The status and message with which etcd refuses a user who lacks a permission.
DENIED = (httpx.codes.FORBIDDEN, "etcdserver: permission denied")


class Caller:
    """An etcd client for one user, which returns error responses instead of raising."""

    def __init__(self, etcd: Etcd) -> None:
        self.etcd = etcd

    def post(self, path: str, body: dict[str, object], **headers: str) -> httpx.Response:
        """Send one request below ``/v3`` to the first member."""
        topology = self.etcd.topology
        token = {"Authorization": self.etcd.token} if self.etcd.token else {}
        return https.request(
            self.etcd.tls,
            "POST",
            topology.inside(topology.etcd[0], "dcs"),
            topology.settings.etcd_client_port,
            f"/v3{path}",
            server_name=topology.etcd[0],
            body=body,
            headers=token | headers,
        )

    def message(self, path: str, body: dict[str, object]) -> tuple[int, str]:
        """Send a request, and return the HTTP status and etcd's message."""
        answer = self.post(path, body)
        return answer.status_code, str(answer.json().get("message", ""))


def nobody(cluster: Cluster) -> Caller:
    """Return a caller that has a valid certificate and has not logged in."""
    return Caller(Etcd(cluster))


def root(cluster: Cluster) -> Caller:
    """Return a caller logged in as etcd's root user."""
    return _user(cluster, "root", cluster.settings.etcd_root_password.reveal())


def patroni(cluster: Cluster) -> Caller:
    """Return a caller logged in as Patroni's user."""
    return _user(cluster, PATRONI_USER, cluster.settings.etcd_patroni_password.reveal())


def _user(cluster: Cluster, user: str, password: str) -> Caller:
    found = nobody(cluster)
    found.etcd.login(user, password)
    return found


def key(text: str) -> str:
    """Encode a key or value in base64, as the API expects."""
    return base64.b64encode(text.encode()).decode()


def value(cluster: Cluster, name: str) -> Any:  # noqa: ANN401  # JSON
    """Return the decoded value of one of the cluster's keys in etcd."""
    body: dict[str, object] = {"key": key(prefix(cluster.topology) + name)}
    [found] = patroni(cluster).post("/kv/range", body).json()["kvs"]
    return json.loads(base64.b64decode(found["value"]))


def write(cluster: Cluster, name: str, content: object) -> None:
    """Write one of the cluster's keys, as an attacker with Patroni's password would."""
    place, text = key(prefix(cluster.topology) + name), key(json.dumps(content))
    patroni(cluster).post("/kv/put", {"key": place, "value": text}).raise_for_status()
