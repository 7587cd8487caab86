"""Test both ends of the relay, with a shell in place of SSH."""

import random
import socket
import socketserver
from concurrent.futures import ThreadPoolExecutor

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import ssh
from citadelle.clients.ssh import relay, tunnel
from citadelle.model.topology.inventory import Machine

BEYOND_WINDOW = 3 * relay.FRAME_BYTES * relay.WINDOW_FRAMES


class Echo(socketserver.StreamRequestHandler):
    """An echo server that answers after the client's half-close, like `docker exec`."""

    def handle(self):
        """Send back everything that was received."""
        self.wfile.write(self.rfile.read())


@pytest.fixture
def machine(request, monkeypatch):
    """Return a machine whose shell prints a banner first."""
    monkeypatch.setattr(
        ssh, "command_line", lambda _, command: ["sh", "-c", f"printf motd\n{command}"]
    )
    monkeypatch.delattr(ssh, "forward_socket")
    return Machine(request.node.name, ssh="serveur")


@pytest.fixture
def target():
    """Start an `Echo` server and yield its address."""
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Echo) as server:
        server.daemon_threads, server.handle_error = True, lambda *_: None
        relay.spawn(server.serve_forever, 0.01)
        yield "{}:{}".format(*server.server_address)
        server.shutdown()


def send_through_relay(machine, target, data):
    """Send bytes through the relay, and return the stream of the answer."""
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(60)
        client.connect(str(tunnel.path(machine, target)))
        client.sendall(data)
        client.shutdown(socket.SHUT_WR)
        return client.makefile("rb")


def test_bytes_arrive_whole_beside_a_client_that_does_not_read(machine, target):
    """Afterwards no channel stays open, not even the abandoned one."""

    def echoed(size):
        data = random.Random(size).randbytes(size)  # noqa: S311  # seeded
        with send_through_relay(machine, target, data) as answer:
            return answer.read() == data

    with send_through_relay(machine, target, bytes(BEYOND_WINDOW)), ThreadPoolExecutor(4) as pool:
        assert all(pool.map(echoed, (0, 1, relay.FRAME_BYTES, 300_001, BEYOND_WINDOW)))

    wait_until(lambda: str(left) if (left := tunnel._links[machine].channels) else None, "Fin", 60)


def test_client_is_disconnected_when_the_target_is_down(machine, tmp_path):
    """When the target is not listening, the client is disconnected instead of left waiting."""
    with send_through_relay(machine, str(tmp_path / "absent"), b"") as answer:
        assert answer.read() == b""


def test_session_is_opened_again(machine, target):
    """The session is lost when the server reboots, for example."""
    link = tunnel._link(machine)
    link.sink.write(relay.HEADER.pack(relay.DATA, 0, 2**31))
    link.sink.flush()
    wait_until(lambda: "ouverte" if link.alive else None, "Session", 60, poll=0.01)

    with send_through_relay(machine, target, b"encore") as answer:
        assert answer.read() == b"encore"
