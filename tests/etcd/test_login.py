"""Test etcd's authentication: a valid certificate alone grants no access."""

from __future__ import annotations

import httpx
import pytest

from citadelle.clients import etcd
from citadelle.model.topology import Topology
from tests.probes import https
from tests.probes.etcd import Caller
from tests.target import ETCD

# The refusal depends on the Accept header, by which etcd recognises the calls of its gateway.
WITHOUT_TOKEN = {
    "application/json": (httpx.codes.BAD_REQUEST, "user name is empty"),
    None: (httpx.codes.FORBIDDEN, "permission denied"),
}


def test_authentication_is_on(root: Caller) -> None:
    assert root.post("/auth/status", {}).json()["enabled"] is True


@pytest.mark.parametrize("accept", WITHOUT_TOKEN)
@pytest.mark.parametrize("node", ETCD)
def test_no_token_is_refused(
    nobody: Caller, topology: Topology, accept: str | None, node: str
) -> None:
    """Without Accept, the gateway's call uses the server's own certificate (CVE-2018-16886)."""
    address, port = topology.inside(node, "dcs"), topology.settings.etcd_client_port
    with https.client(nobody.etcd.tls, address, port) as client:
        request = client.build_request(
            "POST",
            f"https://{address}:{port}/v3/kv/range",
            json=etcd.range_of(etcd.prefix(topology)),
            extensions={"sni_hostname": node},
        )
        del request.headers["accept"]
        if accept:
            request.headers["accept"] = accept
        answer = client.send(request)
    status, words = WITHOUT_TOKEN[accept]
    assert (answer.status_code, answer.json()["message"]) == (status, f"etcdserver: {words}")


@pytest.mark.parametrize("user", ["root", "patroni", "nobody"])
def test_wrong_password_is_refused(nobody: Caller, user: str) -> None:
    """An unknown user gets the same message, so that user names cannot be enumerated."""
    body: dict[str, object] = {"name": user, "password": "wrong-password-of-a-test"}
    status, message = nobody.message("/auth/authenticate", body)
    refusal = "etcdserver: authentication failed, invalid user ID or password"
    assert (status, message) == (httpx.codes.BAD_REQUEST, refusal)


def test_invented_token_is_refused(nobody: Caller, topology: Topology) -> None:
    headers = {"Authorization": "aaaaaaaaaaaaaaaa.1"}
    answer = nobody.post("/kv/range", etcd.range_of(etcd.prefix(topology)), **headers)
    assert answer.json()["message"] == "etcdserver: invalid auth token"


def test_profiler_is_off(nobody: Caller, topology: Topology) -> None:
    """The profiler would disclose details of etcd's memory to any holder of a certificate."""
    path = "/debug/pprof/heap"
    answer = nobody.etcd._request(ETCD[0], "GET", path, seconds=https.SECONDS)
    assert answer.status_code == httpx.codes.NOT_FOUND
