"""Test when the LDAP directory is checked before `up`, and how a bad server is reported."""

import socket
import threading
from types import SimpleNamespace

import pytest

from citadelle.apply.checks import ldap_check
from citadelle.clients import ldap_probe
from citadelle.deploy.delivery import Delivered
from tests.unit import factory, pki_home

TOPOLOGY = factory.topology(
    LDAP_ADDRESS="192.0.2.10", LDAP_NAME="dc1.test", LDAP_CA="a.crt", LDAP_USER_DN="$username@a"
)


@pytest.mark.parametrize(
    ("delivered", "environment", "called"),
    [
        ({"pg1": "old"}, {"A": "a"}, True),
        ({"pg1": "new", "pg2": None}, {"A": "a"}, False),
        ({}, {}, True),
        ({}, {"A": "a"}, False),
    ],
    ids=["changed", "new node", "first start", "start after down"],
)
def test_called_only_for_new_settings(delivered, environment, called):
    """An LDAP outage must not prevent restarting the cluster or adding a node."""
    files = {n: {"ldap.conf": Delivered(sha, 0)} if sha else {} for n, sha in delivered.items()}
    found = SimpleNamespace(
        desired=SimpleNamespace(topology=TOPOLOGY, files={"pg1": {"ldap.conf": "new"}}),
        observed=SimpleNamespace(files=files, environment=environment),
    )

    assert ldap_check.settings_changed(found) is called


@pytest.mark.parametrize(
    ("answer", "starttls", "cause"),
    [
        (None, False, "muet pendant"),
        (b"SSH-2.0-OpenSSH\r\n", False, "pas de TLS"),
        (b"SSH-2.0-OpenSSH\r\n", True, "n'est pas un annuaire"),
        # Active Directory encodes lengths in four bytes.
        (bytes.fromhex("308400000010 020101 788400000007 0a0134 0400 0400"), True, "code LDAP 52"),
    ],
)
def test_cause_is_named(tmp_path, answer, starttls, cause):
    authority = (pki_home.issue(tmp_path).pki / "server" / "ca.crt").read_text()
    done = threading.Event()

    def serve():
        with server.accept()[0] as link:
            link.sendall(answer or b"")
            done.wait()

    with socket.create_server(("127.0.0.1", 0)) as server:
        (thread := threading.Thread(target=serve)).start()
        port, seconds = server.getsockname()[1], 60 if answer else 0.2
        call = ldap_probe.Call("127.0.0.1", port, "a.test", starttls, authority, "HIGH", seconds)
        said = ldap_probe.problem(call)
        done.set()
        thread.join()

    assert cause in said
    assert "aucun certificat PEM" in ldap_probe.problem(call._replace(authority="rien"))
