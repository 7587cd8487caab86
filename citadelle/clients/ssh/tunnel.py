"""Open local sockets that lead to a server's container engine and to its pods' networks.

Connections go through `relay`, or through sshd's port forwarding if the server has no Python.
"""

from __future__ import annotations

import atexit
import shutil
import socket
import subprocess
import tempfile
import threading
from collections import defaultdict
from contextlib import suppress
from functools import cache
from pathlib import Path

from citadelle.base import call_log, shell, unix_sockets
from citadelle.base.call_log import ignoring
from citadelle.clients import ssh
from citadelle.clients.ssh import relay
from citadelle.model.topology.inventory import Machine

# This is the default socket of a Docker Engine.
DOCKER = "/var/run/docker.sock"
# A machine that has this unit (scripts/server) stays on Podman, whatever is installed later.
PODMAN, PODMAN_UNIT = "/run/podman-citadelle.sock", "/etc/systemd/system/podman-citadelle.socket"
PYTHONS = "python3.13 python3.12 python3.11 python3.9 python3"
NO_PYTHON = 127
START = shell.load(
    __file__,
    "start_relay.sh",
    podman_unit=PODMAN_UNIT,
    podman_socket=PODMAN,
    pythons=PYTHONS,
    no_python=NO_PYTHON,
)

_locks: defaultdict[Machine, threading.Lock] = defaultdict(threading.Lock)
_links: dict[Machine, relay.Link | None] = {}
_engines: dict[Machine, str] = {}
_listeners: dict[tuple[Machine, str, int], socket.socket] = {}


def engine(machine: Machine) -> str:
    """Return the path of the engine's socket on a server."""
    _link(machine)
    return _engines[machine]


def path(machine: Machine, target: str) -> Path:
    """Return a local Unix socket that leads to a remote target: a socket path, or address:port."""
    if _link(machine) is None:
        return ssh.forward_socket(machine, target)
    return Path(_listener(machine, target, socket.AF_UNIX).getsockname())


def libpq(machine: Machine, address: str, port: int) -> dict[str, str]:
    """Return libpq's parameters for a remote address, over TCP so that libpq uses TLS."""
    if machine.ssh and _link(machine) is None:
        address = ssh.forward_loopback(machine, address, port)
    elif machine.ssh:
        address, port = _listener(machine, f"{address}:{port}", socket.AF_INET).getsockname()
    return {"hostaddr": address, "port": str(port)}


def close(machine: Machine) -> None:
    """Close the SSH connection, so that the next one sees new groups and new programs."""
    ssh.close(machine)
    _links.pop(machine, None)


def _link(machine: Machine) -> relay.Link | None:
    if machine in ssh.given_up:
        raise ssh.UnreachableError(ssh.given_up[machine])
    with _locks[machine]:
        if machine not in _links or ((known := _links[machine]) and not known.alive):
            with call_log.call("SSH", f"{machine.name} relais"):
                _links[machine] = _start(machine)
        return _links[machine]


def _start(machine: Machine) -> relay.Link | None:
    program, pipe = Path(relay.__file__).read_bytes(), subprocess.PIPE
    line = ssh.command_line(machine, f"set -- {len(program)}\n{START}")
    # A new session ignores Ctrl-C, so an interrupted command can still roll back its work.
    session = subprocess.Popen(
        line, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, start_new_session=True
    )
    assert session.stdin and session.stdout  # noqa: S101, PT018  # asked for above
    timer = threading.Timer(ssh.GIVE_UP_SECONDS, session.kill)
    timer.daemon = True
    timer.start()
    with suppress(BrokenPipeError):
        session.stdin.write(program)
        session.stdin.flush()
    # The account's login shell may print something first.
    output = b""
    while not (ready := output.endswith(relay.READY)) and (more := session.stdout.readline()):
        output += more
    _engines[machine] = PODMAN if PODMAN.encode() in output else DOCKER
    timer.cancel()
    if not ready:
        session.communicate()
        if session.returncode == NO_PYTHON:
            return None
        raise ssh.UnreachableError(
            f"{machine.name} : ne répond pas. Essayez « ssh {machine.ssh} »."
        )
    link = relay.Link(session.stdout, session.stdin)
    relay.spawn(_serve, session, link)
    return link


def _serve(session: subprocess.Popen[bytes], link: relay.Link) -> None:
    link.serve(connects=False)
    session.kill()
    session.communicate()


def _listener(machine: Machine, target: str, family: int) -> socket.socket:
    with _locks[machine]:
        if (key := (machine, target, family)) not in _listeners:
            listener = _listeners[key] = socket.socket(family)
            unix = family == socket.AF_UNIX
            listener.bind(f"{_folder()}/{listener.fileno()}" if unix else ("127.0.0.1", 0))
            listener.listen(socket.SOMAXCONN)
            relay.spawn(_accept, listener, machine, target)
        return _listeners[key]


def _accept(listener: socket.socket, machine: Machine, target: str) -> None:
    while True:
        relay.spawn(_forward, listener.accept()[0], machine, target)


def _forward(client: socket.socket, machine: Machine, target: str) -> None:
    with client, ignoring(ssh.UnreachableError):
        if link := _link(machine):
            link.open(client, target)


@cache
def _folder() -> str:
    """Return a folder private to this account, because its sockets give root on the servers."""
    folder = tempfile.mkdtemp(prefix="citadelle-", dir=unix_sockets.temporary_folder())
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return folder
