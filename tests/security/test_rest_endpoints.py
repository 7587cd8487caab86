"""Test that every mutating endpoint of Patroni's REST API refuses incomplete credentials.

A change needs both the operator's certificate and the password. No request here has both, and their
bodies are invalid, so none could change anything. tests/patroni/test_rest_guard.py tests what each
certificate may do without a password.
"""

from __future__ import annotations

import ssl

import httpx
import pytest

from citadelle.clients import https
from citadelle.model.cluster import Cluster
from tests.probes import rest, tls
from tests.security import _logins
from tests.target import HAPROXY, PG

NODE, PEER = PG[0], PG[1]
CHANGES = (
    "PATCH /config",
    "PUT /config",
    "POST /reload",
    "POST /restart",
    "DELETE /restart",
    "POST /reinitialize",
    "POST /failover",
    "POST /switchover",
    "DELETE /switchover",
    "POST /failsafe",
)
# The guard refuses these to every caller, since the cluster does not use them.
CLOSED = ("POST /mpp", "POST /citus", "POST /sigterm")
# Patroni might treat these spellings as one of the closed paths.
SPELLINGS = (
    "POST //mpp",
    "POST ///mpp",
    "POST /%6dpp",
    "POST /./mpp",
    "POST /x/../mpp",
    "POST /mpp/",
    "POST /mpp?x",
    "POST /MPP",
    "POST //sigterm",
    "POST /%73igterm",
    "POST //citus",
)
READS = ("/", "/patroni", "/cluster", "/config", "/history", "/metrics", "/failsafe", "/health")


class Api:
    """A client of a pod's REST API that presents a chosen certificate."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.right = _logins.login(cluster.settings, "patroni_rest")

    def ask(
        self, certificate: str, order: str, auth: tuple[str, str] | None, node: str = NODE
    ) -> httpx.Response:
        """Send a request (``POST /path``) whose body is a JSON string instead of an object."""
        body = None if order.startswith(("GET", "DELETE")) else "probe"
        return rest.ask(self.cluster, certificate, order, node=node, body=body, auth=auth)


@pytest.fixture
def api(cluster: Cluster) -> Api:
    """The REST API."""
    return Api(cluster)


@pytest.mark.parametrize("order", [*CHANGES, *CLOSED, *(f"GET {path}" for path in READS)])
def test_no_certificate_no_answer(cluster: Cluster, order: str) -> None:
    """Without a certificate, even a complete request gets no HTTP response.

    The TLS alert is lost if the guard closes while the request is still in flight.
    """
    s = cluster.settings
    request = f"{order} HTTP/1.1\r\nHost: {NODE}\r\nContent-Length: 0\r\n\r\n".encode()
    place = cluster.topology.inside(NODE, "pg"), s.patroni_rest_port
    alert = ""
    try:
        answer = tls.answer(*place, request, https.context(cluster.home, "rest", None), NODE)
    except ssl.SSLError as error:
        answer, alert = b"", str(error.reason)
    assert (answer, "CERTIFICATE_REQUIRED" in alert or not alert) == (b"", True)


@pytest.mark.parametrize("order", CHANGES)
@pytest.mark.parametrize("node", PG)
def test_operator_without_password(api: Api, node: str, order: str) -> None:
    """The operator's stolen key is not enough to change anything."""
    answer = api.ask("operator", order, None, node)
    assert (answer.status_code, answer.text) == (
        httpx.codes.UNAUTHORIZED,
        "no auth header received",
    )


@pytest.mark.parametrize("order", CHANGES)
@pytest.mark.parametrize("wrong", ["password", "user", "empty", "swapped"])
def test_operator_with_a_wrong_pair(api: Api, wrong: str, order: str) -> None:
    """The operator's key is not enough with only the right user or only the right password."""
    user, password = api.right
    pair = {
        "password": (user, password[:-1]),
        "user": (f"{user}x", password),
        "empty": (user, ""),
        "swapped": (password, user),
    }
    answer = api.ask("operator", order, pair[wrong])
    assert (answer.status_code, answer.text) == (httpx.codes.UNAUTHORIZED, "not authenticated")


@pytest.mark.parametrize("order", [*CHANGES, *CLOSED])
@pytest.mark.parametrize("certificate", [*HAPROXY, f"gateway.{PEER}", f"gateway.{NODE}"])
def test_right_password_with_a_lesser_certificate(api: Api, certificate: str, order: str) -> None:
    """The stolen password is worth nothing with a load balancer's or a gateway's key."""
    assert rest.denied(api.ask(certificate, order, api.right))


@pytest.mark.parametrize("order", [*CHANGES, *CLOSED])
@pytest.mark.parametrize("certificate", [f"patroni.{node}" for node in PG])
def test_right_password_with_a_member_s_certificate(api: Api, certificate: str, order: str) -> None:
    """A compromised pod has both (patroni.yml), and must still not control the others."""
    assert rest.denied(api.ask(certificate, order, api.right))


@pytest.mark.parametrize("order", SPELLINGS)
def test_closed_path_has_no_other_spelling(api: Api, order: str) -> None:
    """The guard could be bypassed if it and Patroni parsed a path differently."""
    assert rest.denied(api.ask("operator", order, None))


@pytest.mark.parametrize(
    "path", ["/primary/../config", "/primary/%2e%2e/config", "/primary;/config"]
)
@pytest.mark.parametrize("certificate", HAPROXY)
def test_health_path_does_not_lead_elsewhere(api: Api, certificate: str, path: str) -> None:
    """A load balancer may request only five paths, which must match exactly."""
    assert rest.denied(api.ask(certificate, f"GET {path}", None))


@pytest.mark.parametrize("path", READS)
def test_operator_reads(api: Api, path: str) -> None:
    """This is the control for the refusals above: reading needs no password."""
    assert api.ask("operator", f"GET {path}", None).status_code != httpx.codes.FORBIDDEN
