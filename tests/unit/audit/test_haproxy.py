"""Test that the audit detects a weakened HAProxy configuration."""

from __future__ import annotations

import httpx
import pytest

from citadelle.audit.controls import haproxy
from citadelle.audit.inspection import versions
from citadelle.audit.inspection.probes import TlsEndpoint
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, https
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from tests.laboratory import CONTAINERS, GATEWAYS, HAPROXY
from tests.unit import factory

TOPOLOGY = factory.topology()
ALL = (*HAPROXY, *GATEWAYS)
FILES = {
    c.name: render.files(TOPOLOGY, c, "empreinte")["haproxy.cfg"]
    for c in CONTAINERS
    if c.name in ALL
}
READ_FROM_FILE = ("HA-01", "HA-02", "HA-03")
# This is the worker's start time, in seconds since the epoch.
STARTED = 1_795_882_986


def failing(
    monkeypatch: pytest.MonkeyPatch,
    name: str = "",
    old: str = "",
    new: str = "",
    changed: int = STARTED,
) -> set[str]:
    """Return the controls that fail after one container's file is edited at time ``changed``."""

    def inside(_cluster: Cluster, asked: str, *argv: str) -> str:
        if argv[0] == "stat":
            return f"{changed if asked == name else STARTED}\n"
        if argv[0] == "sh":
            return f"Uptime_sec: 7\nStart_time_sec: {STARTED}\n"
        text = FILES[asked]
        assert asked != name or old in text
        return text.replace(old, new) if asked == name else text

    monkeypatch.setattr(haproxy, "inside", inside)
    cluster = factory.cluster()
    chosen = [c for c in haproxy.CONTROLS if c.identifier in READ_FROM_FILE]
    return {c.identifier for c in chosen if not c.check(cluster).ok}


def test_our_files_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    assert failing(monkeypatch) == set()


@pytest.mark.parametrize("name", ALL)
@pytest.mark.parametrize(
    ("old", "new", "control"),
    [
        ("verify required", "verify none", "HA-01"),
        ("verify required", "verify optional", "HA-01"),
        (" verifyhost ", " # ", "HA-01"),
        ("ssl-min-ver TLSv1.3", "ssl-min-ver TLSv1.2", "HA-03"),
        ("ssl-default-server-options", "# ssl-default-server-options", "HA-03"),
        ("verify required", "# verify required", "HA-01"),
        ("ssl-min-ver TLSv1.3", "ssl-min-ver TLSv1.3 ssl-max-ver TLSv1.2", "HA-03"),
        ("ssl-min-ver TLSv1.3", "ssl-min-ver TLSv1.3 no-tlsv13", "HA-03"),
        ("ssl-min-ver TLSv1.3\n", "ssl-min-ver TLSv1.3 ssl-min-ver TLSv1.0\n", "HA-03"),
        (" ssl crt ", " ssl ssl-min-ver TLSv1.2 crt ", "HA-03"),
        (" ssl crt ", " ssl ssl-min-ver TLSv1.0 ssl-max-ver TLSv1.2 crt ", "HA-03"),
        (" ssl crt ", " ssl ssl-max-ver TLSv1.2 crt ", "HA-03"),
        (" ssl crt ", " ssl no-tlsv13 crt ", "HA-03"),
        (" ssl crt ", " ssl force-tlsv12 crt ", "HA-03"),
        ("\ndefaults\n", "\ndefaults\n    default-server ssl-min-ver TLSv1.1\n", "HA-03"),
    ],
)
def test_weakened_file_is_seen(
    monkeypatch: pytest.MonkeyPatch, name: str, old: str, new: str, control: str
) -> None:
    """Every container is checked, since one weak gateway is enough for an attacker."""
    assert control in failing(monkeypatch, name, old, new)


@pytest.mark.parametrize("name", HAPROXY)
def test_server_in_clear_is_seen(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    line = "    server clair 192.0.2.1:5432\n"
    assert failing(monkeypatch, name, "backend rw\n", f"backend rw\n{line}") == {"HA-02"}


@pytest.mark.parametrize("name", ALL)
def test_file_that_was_not_read_is_seen(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """A correct file proves nothing if the worker still runs with the previous one."""
    assert failing(monkeypatch, name, changed=STARTED + 1) == set(READ_FROM_FILE)


def test_worker_that_hides_its_start_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the start time, the audit cannot tell whether the file was loaded."""
    monkeypatch.setattr(haproxy, "inside", lambda *argv: "7" if "stat" in argv else "")
    (control,) = [c for c in haproxy.CONTROLS if c.identifier == "HA-01"]

    with pytest.raises(CitadelleError, match="ne dit pas quand il a démarré"):
        control.check(factory.cluster())


@pytest.mark.parametrize("name", ALL)
def test_empty_file_is_no_success(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """A control that read nothing must not pass."""
    assert failing(monkeypatch, name, FILES[name], "") == set(READ_FROM_FILE)


@pytest.mark.parametrize("name", ALL)
def test_file_without_tls_is_no_success(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """A control that found no TLS line to check must not pass."""
    assert "HA-01" in failing(monkeypatch, name, " ssl crt ", " crt ")


# --- What is tried for real ---------------------------------------------------------------------

VERSION = (
    "HAProxy version 3.0.11-1+deb13u5 2026/11/18 - https://haproxy.org/\n"
    "Status: long-term supported branch - will stop receiving fixes around Q2 2999.\n"
)
TRIED = ("HA-04", "HA-05", "HA-06", "HA-07")


class Readings:
    """The answers of compliant load balancers and gateways; each test changes one."""

    def __init__(self) -> None:
        self.orders = dict.fromkeys(ALL, "Permission denied\n\n")
        self.modes = dict.fromkeys(ALL, "600\n")
        self.versions = dict.fromkeys(ALL, VERSION)
        self.files = dict(FILES)
        self.codes = {(n, m): c for n in HAPROXY for m, c in (("GET", 401), ("POST", 405))}
        self.in_clear: dict[tuple[str, int], bytes] = {}

    def execute(self, container: str, *_argv: str, stdin: bytes) -> str:
        """Return the answer of a container's socket to a privileged command."""
        assert stdin == b"show env\n"
        return self.orders[TOPOLOGY.short(container)]

    def inside(self, _cluster: Cluster, name: str, *argv: str) -> str:
        """Return what a command says inside a container."""
        return {"stat": self.modes, "cat": self.files, "haproxy": self.versions}[argv[0]][name]

    def request(self, *argv: object, server_name: str, auth: object) -> httpx.Response:
        """Return the admin page's answer, and check that only POST carries credentials."""
        assert (argv[1] == "POST") == (auth is not None)
        return httpx.Response(self.codes[server_name, str(argv[1])])

    def answer_in_clear(self, _cluster: Cluster, endpoint: TlsEndpoint, payload: bytes) -> bytes:
        """Return an endpoint's answer to a PostgreSQL startup packet sent without TLS."""
        assert TOPOLOGY.settings.app_user.encode() in payload
        return self.in_clear.get((endpoint.place.host, endpoint.place.port), b"")


@pytest.fixture
def readings(monkeypatch: pytest.MonkeyPatch) -> Readings:
    """Return the answers that the controls below are given."""
    found = Readings()
    monkeypatch.setattr(engine, "execute", found.execute)
    monkeypatch.setattr(haproxy, "inside", found.inside)
    monkeypatch.setattr(versions, "inside", found.inside)
    monkeypatch.setattr(https, "context", lambda *_: None)
    monkeypatch.setattr(https, "request", found.request)
    monkeypatch.setattr(haproxy, "answer_in_clear", found.answer_in_clear)
    return found


def failing_live() -> set[str]:
    """Return the live controls that fail."""
    cluster = factory.cluster()
    chosen = [c for c in haproxy.CONTROLS if c.identifier in TRIED]
    return {c.identifier for c in chosen if not c.check(cluster).ok}


def test_our_balancers_pass(readings: Readings) -> None:
    assert failing_live() == set()


@pytest.mark.parametrize("name", ALL)
def test_socket_that_accepts_admin_commands_is_reported(readings: Readings, name: str) -> None:
    """With `level admin`, anyone who reaches the socket can redirect the servers."""
    readings.orders[name] = "PATH=/usr/bin\n"

    assert failing_live() == {"HA-04"}


@pytest.mark.parametrize("name", ALL)
def test_socket_for_all_is_seen(readings: Readings, name: str) -> None:
    """Another account of the container may write to it."""
    readings.modes[name] = "666\n"

    assert failing_live() == {"HA-04"}


@pytest.mark.parametrize("node", HAPROXY)
@pytest.mark.parametrize(
    ("method", "code"), [("GET", 200), ("POST", 200), ("POST", 303), ("POST", 401)]
)
def test_page_that_answers_more_is_seen(
    readings: Readings, node: str, method: str, code: int
) -> None:
    """The page must answer 401 without a password, and 405 to an authenticated POST."""
    readings.codes[node, method] = code

    assert failing_live() == {"HA-05"}


@pytest.mark.parametrize("node", HAPROXY)
@pytest.mark.parametrize("password", ["insecure-password clair", "password $1$sel$court"])
def test_password_that_is_not_hashed_is_seen(readings: Readings, node: str, password: str) -> None:
    """A stolen file would give away the password, or a hash that is easy to crack."""
    user = TOPOLOGY.settings.haproxy_admin_user
    before = next(line for line in FILES[node].splitlines() if f"user {user} password" in line)
    readings.files[node] = FILES[node].replace(before, f"    user {user} {password}")

    assert failing_live() == {"HA-05"}


@pytest.mark.parametrize("node", HAPROXY)
@pytest.mark.parametrize("service", ["rw", "ro"])
def test_answer_in_clear_is_seen(readings: Readings, node: str, service: str) -> None:
    """An answer means that the user's name crossed the internal network in clear text."""
    point = TOPOLOGY.endpoint(service, node)
    readings.in_clear[point.host, point.port] = b"R"

    assert failing_live() == {"HA-06"}


@pytest.mark.parametrize("name", ALL)
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("long-term supported", "stable"),
        ("Q2 2999", "Q2 2020"),
        ("will stop", "no"),
        ("deb13u5", "deb13u4"),
        ("+deb13u5", ""),
    ],
)
def test_version_without_corrections_is_seen(
    readings: Readings, name: str, old: str, new: str
) -> None:
    """The branch must be a long-term one that is still supported, with Debian's latest fixes."""
    readings.versions[name] = VERSION.replace(old, new)

    assert failing_live() == {"HA-07"}


def test_silent_socket_is_unverifiable(readings: Readings) -> None:
    """Socat gives up on a slow HAProxy without an error."""
    readings.orders[HAPROXY[0]] = ""

    with pytest.raises(CitadelleError, match="pas répondu"):
        failing_live()


@pytest.mark.parametrize("code", [429, 503])
def test_unavailable_page_is_unverifiable(readings: Readings, code: int) -> None:
    readings.codes[HAPROXY[0], "GET"] = code

    with pytest.raises(CitadelleError, match="pas répondu"):
        failing_live()
