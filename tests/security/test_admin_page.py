"""Test that no request to HAProxy's administration page changes state, even with the password.

HAProxy's form (``stats admin``) can take servers out of service. It is disabled here, and the stats
socket confirms that no server's state changed.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator

import httpx
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.haproxy import SOCKET, Routing
from citadelle.model.cluster import Cluster
from tests.probes import tls
from tests.security import _logins
from tests.target import HAPROXY, PG

# The page's connection limit for one address (config/haproxy/haproxy.cfg.j2).
PLACES = 10
# This must be less than the 5 s for which an idle connection keeps its slot.
HOLD_SECONDS = 4.0
# What the form of HAProxy's page sends (management guide, 9.2; stats admin).
ACTIONS = ("disable", "maint", "drain", "stop", "shutdown", "dhlth", "hrunn", "ready")
PATHS = ("/", "/;csv", "/;json", "/;up", "/?stats;up", "/haproxy?stats;up", "/admin", "/stats")
METHODS = {
    **dict.fromkeys(("POST", "PUT", "DELETE", "PATCH", "TRACE", "OPTIONS", "PROPFIND"), 405),
    "CONNECT": 400,  # HAProxy wants a host and a port after it, not a path
}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
# Headers that some servers take for another method, path or client.
TRICKS = {
    "method": {"X-HTTP-Method-Override": "POST", "X-HTTP-Method": "POST"},
    "path": {"X-Original-URL": "/;up", "X-Rewrite-URL": "/;up"},
    "client": {"X-Forwarded-For": "127.0.0.1", "Forwarded": "for=127.0.0.1"},
    "origin": {"Origin": "https://localhost", "Referer": "https://localhost/"},
}

States = list[tuple[str, ...]]


@pytest.fixture(scope="module", params=HAPROXY)
def balancer(request: pytest.FixtureRequest) -> str:
    """Each load balancer in turn."""
    return str(request.param)


class Admin:
    """One load balancer's page, and the servers' states on its stats socket."""

    def __init__(self, cluster: Cluster, balancer: str) -> None:
        self.topology, self.balancer = cluster.topology, balancer
        self.tls = tls.context(cluster.home, tls.named("admin").server_plane)
        self.right = _logins.login(cluster.settings, "haproxy_admin")

    def ask(
        self,
        method: str,
        path: str,
        *,
        auth: tuple[str, str] | None,
        form: str = "",
        headers: dict[str, str] | None = None,
    ) -> int:
        """Send one request, with a form if there is one; return the status."""
        point = self.topology.endpoint("admin", self.balancer)
        with httpx.Client(verify=self.tls, trust_env=False, timeout=5) as client:
            return client.request(
                method,
                f"https://{point.host}:{point.port}{path}",
                content=form.encode() or None,
                headers=(FORM if form else {}) | (headers or {}),
                auth=auth,
                extensions={"sni_hostname": self.balancer},
            ).status_code

    def states(self) -> States:
        """Return each server's administrative state and weight (management guide, 9.3)."""
        container = self.topology.container(self.balancer)
        order = b"show servers state\n"
        text = engine.execute(container, "socat", "-", SOCKET, stdin=order)
        rows = [line.split() for line in text.splitlines() if " " in line and line[0] != "#"]
        # Keep be_name, srv_name, srv_admin_state and srv_uweight, which health checks do not
        # change.
        return [(row[1], row[3], row[6], row[7]) for row in rows]


@pytest.fixture(scope="module")
def admin(cluster: Cluster, balancer: str) -> Admin:
    """The page of each load balancer."""
    return Admin(cluster, balancer)


@pytest.fixture(scope="module")
def before(admin: Admin) -> States:
    """The servers' states before the tests of this file."""
    found = admin.states()
    assert {server for _, server, *_ in found} >= set(PG)
    return found


@pytest.fixture
def unmoved(admin: Admin, before: States) -> Iterator[None]:
    """Check after the test that no server's state has changed."""
    yield
    assert admin.states() == before


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("auth", [None, "wrong"])
def test_no_path_is_open(admin: Admin, path: str, auth: str | None) -> None:
    """The CSV and JSON views reveal as much as the page, so every path needs the password."""
    pair = (admin.right[0], auth) if auth else None
    assert admin.ask("GET", path, auth=pair) == httpx.codes.UNAUTHORIZED


@pytest.mark.usefixtures("unmoved")
@pytest.mark.parametrize("method", METHODS)
def test_no_other_method_on_any_path(admin: Admin, method: str) -> None:
    """A hostile site could make the administrator's browser send such a request (CSRF)."""
    found = {path: admin.ask(method, path, auth=admin.right) for path in PATHS}
    assert found == dict.fromkeys(PATHS, METHODS[method])


@pytest.mark.usefixtures("unmoved")
def test_form_of_the_page_is_refused(admin: Admin) -> None:
    """These are the exact requests with which HAProxy's form takes a server out of service."""
    servers = [f"s={node}" for node in PG]
    forms = {action: "&".join([*servers, f"action={action}", "b=rw"]) for action in ACTIONS}
    found = {a: admin.ask("POST", "/", auth=admin.right, form=form) for a, form in forms.items()}
    assert found == dict.fromkeys(ACTIONS, httpx.codes.METHOD_NOT_ALLOWED)


@pytest.mark.usefixtures("unmoved")
def test_action_in_the_address_does_nothing(admin: Admin) -> None:
    """A link with an action in its query string must only display the page."""
    paths = {action: f"/?s={PG[0]}&action={action}&b=rw" for action in ACTIONS}
    found = {action: admin.ask("GET", path, auth=admin.right) for action, path in paths.items()}
    assert found == dict.fromkeys(ACTIONS, httpx.codes.OK)


@pytest.mark.usefixtures("unmoved")
@pytest.mark.parametrize("trick", TRICKS)
def test_header_does_nothing(admin: Admin, trick: str) -> None:
    """No header may turn a GET into another request."""
    path = f"/?s={PG[0]}&action=disable&b=rw"
    assert admin.ask("GET", path, auth=admin.right, headers=TRICKS[trick]) == httpx.codes.OK


@pytest.mark.parametrize("trick", TRICKS)
def test_header_replaces_no_password(admin: Admin, trick: str) -> None:
    status = admin.ask("GET", "/", auth=None, headers=TRICKS[trick])
    assert status == httpx.codes.UNAUTHORIZED


@pytest.mark.disposable(reason="It locks the operator out of the page.")
def test_routes_are_read_while_the_page_is_at_its_connection_limit(
    cluster: Cluster, admin: Admin, leader: str
) -> None:
    """Anyone at the operator's address can fill the page's slots, so commands must not need it."""
    point = cluster.topology.endpoint("admin", admin.balancer)
    with contextlib.ExitStack() as held:

        def answered() -> str | None:
            for _ in range(PLACES):
                held.enter_context(socket.create_connection((point.host, point.port)))
            try:
                return f"la page répond {admin.ask('GET', '/', auth=admin.right)}"
            except httpx.HTTPError:
                return None

        wait_until(answered, "Places prises", HOLD_SECONDS)
        routes = Routing(cluster).routes()

    assert routes[admin.balancer]["rw"] == {leader}
