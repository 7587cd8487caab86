"""Test the administration page and the stats socket of each load balancer.

Attempts to change state through the page are in tests/security/test_admin_page.py. Clear text and
older TLS versions are in tests/security (test_clear_text.py, test_protocols.py).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import httpx
import pytest
from testinfra.host import Host

from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes import admin
from tests.target import PG

SOCKET = "/run/haproxy/stats.sock"
Ask = Callable[..., httpx.Response]


@pytest.fixture
def credentials(topology: Topology) -> tuple[str, str]:
    """The administrator's credentials."""
    s = topology.settings
    return s.haproxy_admin_user, s.haproxy_admin_password.reveal()


@pytest.fixture
def ask(cluster: Cluster, balancer: str) -> Ask:
    """Send one HTTPS request to the page."""
    return partial(admin.ask, cluster, balancer)


def test_right_credentials_open_the_page(ask: Ask, credentials: tuple[str, str]) -> None:
    answer = ask(auth=credentials)
    assert (answer.status_code, "Statistics Report" in answer.text) == (200, True)


@pytest.mark.parametrize("password", [None, "", "wrong", "admin"])
@pytest.mark.parametrize("method", ["GET", "POST"])
def test_others_are_refused(
    ask: Ask, credentials: tuple[str, str], method: str, password: str | None
) -> None:
    """An unauthenticated client must learn nothing about the cluster, whatever the method."""
    auth = None if password is None else (credentials[0], password)
    assert ask(method, auth=auth).status_code == 401


@pytest.mark.parametrize("user", ["admin", "haproxy", "root", ""])
def test_the_password_opens_for_its_user_only(
    ask: Ask, credentials: tuple[str, str], user: str
) -> None:
    """The page must have no second or default account."""
    user = f"{user}2" if user == credentials[0] else user
    assert ask(auth=(user, credentials[1])).status_code == 401


def test_version_is_hidden(
    ask: Ask, credentials: tuple[str, str], container: Callable[[str], Host], balancer: str
) -> None:
    """A version tells an attacker which flaws to try."""
    version = container(balancer).check_output("haproxy -v").split()[2]
    assert version.split("-")[0] not in ask(auth=credentials).text


def test_file_holds_a_hash_only(
    container: Callable[[str], Host], credentials: tuple[str, str], balancer: str
) -> None:
    """A stolen configuration file must not reveal the password."""
    text = container(balancer).file("/etc/citadelle/haproxy.cfg").content_string
    assert (f"user {credentials[0]} password $6$" in text, credentials[1] in text) == (True, False)


@pytest.mark.parametrize(
    "order",
    [
        f"disable server rw/{PG[0]}",
        f"set server rw/{PG[0]} state maint",
        "shutdown frontend rw",
        "show env",
    ],
)
def test_stats_socket_only_reads(
    container: Callable[[str], Host], balancer: str, order: str
) -> None:
    """A process that reads the statistics must not be able to disable servers or frontends."""
    command = f"echo %s | socat - {SOCKET}"
    assert container(balancer).check_output(command, order).strip() == "Permission denied"


def test_stats_socket_answers(container: Callable[[str], Host], balancer: str) -> None:
    """This shows that the refusals above come from a working socket."""
    assert "Name: HAProxy" in container(balancer).check_output(f"echo show info | socat - {SOCKET}")
