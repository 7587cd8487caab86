"""Test that both of PgBouncer's own clients make the server prove that it knows the password."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest
from pgbouncer.console import Console
from scramp import ScramMechanism

from citadelle.clients.pgbouncer_batch import BatchConsole
from tests.unit.clients.test_pgbouncer_orders import READY, message

PASSWORD = "fictif.0123456789"


def serve(link, *, knows_password):
    """Accept a login; a server that does not know the password signs with another key."""
    mechanism = ScramMechanism()
    salt, stored_key, server_key, iterations = mechanism.make_auth_info(PASSWORD)
    key = server_key if knows_password else bytes(len(server_key))
    server = mechanism.make_server(lambda _: (salt, stored_key, key, iterations))
    link.recv(1024)
    link.sendall(message(b"R", (10).to_bytes(4) + b"SCRAM-SHA-256\0\0"))
    server.set_client_first(link.recv(1024)[5:].partition(b"\0")[2][4:].decode())
    link.sendall(message(b"R", (11).to_bytes(4) + server.get_server_first().encode()))
    server.set_client_final(link.recv(1024)[5:].decode())
    final = message(b"R", (12).to_bytes(4) + server.get_server_final().encode())
    link.sendall(final + message(b"R", bytes(4)) + READY)


def from_workstation(link):
    with closing(BatchConsole(link, "pgbouncer1")) as console:
        console.log_in("admin", PASSWORD)


def from_container(link):
    with link.makefile("rwb") as stream:
        Console(SimpleNamespace(makefile=lambda _: stream), "postgres", "admin", PASSWORD)


@pytest.mark.parametrize("log_in", [from_workstation, from_container])
@pytest.mark.parametrize("knows_password", [True, False])
def test_login_needs_the_signature_of_the_server(log_in, knows_password):
    here, there = socket.socketpair()
    with here, there, ThreadPoolExecutor() as pool:
        there.settimeout(30)
        login = pool.submit(log_in, here)
        serve(there, knows_password=knows_password)

        if knows_password:
            login.result()
        else:
            with pytest.raises(ConnectionError, match=r"signature|ne connaît pas"):
                login.result()
