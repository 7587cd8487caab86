"""Call etcd as each of its users, through the JSON gateway."""

from __future__ import annotations

import base64
import json
from typing import Any

import httpx

from citadelle.clients.etcd import Etcd, prefix
from citadelle.model.cluster import Cluster
from citadelle.model.topology.credentials import PATRONI_USER
from tests.laboratory import ETCD
from tests.probes import https

# Etcd's own words for what a user may not do, and their status.
DENIED = (httpx.codes.FORBIDDEN, "etcdserver: permission denied")


class Caller:
    """One user of etcd; answers are looked at whatever their status."""

    def __init__(self, etcd: Etcd) -> None:
        self.etcd = etcd

    def post(self, path: str, body: dict[str, object], **headers: str) -> httpx.Response:
        """Send one request below ``/v3`` to the first member."""
        topology = self.etcd.topology
        token = {"Authorization": self.etcd.token} if self.etcd.token else {}
        return https.request(
            self.etcd.tls,
            "POST",
            topology.address(ETCD[0], "dcs"),
            topology.settings.etcd_client_port,
            f"/v3{path}",
            server_name=ETCD[0],
            body=body,
            headers=token | headers,
        )

    def message(self, path: str, body: dict[str, object]) -> tuple[int, str]:
        """Return the status and etcd's own words."""
        answer = self.post(path, body)
        return answer.status_code, str(answer.json().get("message", ""))


def nobody(cluster: Cluster) -> Caller:
    """Return who has a good certificate, and no user."""
    return Caller(Etcd(cluster))


def root(cluster: Cluster) -> Caller:
    """Return the administrator."""
    return _user(cluster, "root", cluster.settings.etcd_root_password.reveal())


def patroni(cluster: Cluster) -> Caller:
    """Return what Patroni is."""
    return _user(cluster, PATRONI_USER, cluster.settings.etcd_patroni_password.reveal())


def _user(cluster: Cluster, user: str, password: str) -> Caller:
    found = nobody(cluster)
    found.etcd.login(user, password)
    return found


def key(text: str) -> str:
    """Return a key or value as the API spells it."""
    return base64.b64encode(text.encode()).decode()


def value(cluster: Cluster, name: str) -> Any:  # noqa: ANN401  # JSON
    """Return one of the cluster's own keys, as it lies in etcd."""
    body: dict[str, object] = {"key": key(prefix(cluster.topology) + name)}
    [found] = patroni(cluster).post("/kv/range", body).json()["kvs"]
    return json.loads(base64.b64decode(found["value"]))


def write(cluster: Cluster, name: str, content: object) -> None:
    """Write one of these keys as a thief of Patroni's password would."""
    place, text = key(prefix(cluster.topology) + name), key(json.dumps(content))
    patroni(cluster).post("/kv/put", {"key": place, "value": text}).raise_for_status()
