"""The container that runs the applications and reaches the cluster by its published ports."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import httpx

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Mount
from tests.confined import Confined

# This allows for four applications that create their tables beside a cluster, on two cores.
SECONDS = 600
CA = "/tmp/ca.crt"


@dataclass(frozen=True)
class Server:
    """A running container; /tmp is where the applications write."""

    name: str

    def write(self, path: str, text: str) -> None:
        """Write a file through standard input, since it may contain a password."""
        script = 'mkdir -p "${0%/*}" && cat > "$0"'
        engine.cli.docker("exec", "-i", self.name, "sh", "-c", script, path, stdin=text.encode())

    def run(self, *argv: str) -> str:
        """Run a program to its end, and return what it printed."""
        return engine.cli.docker("exec", self.name, *argv, seconds=SECONDS)

    def serve(self, log: str, *argv: str) -> None:
        """Start a program in the background; its exit code is appended to its log if it ends."""
        script = '"$@" > "$0" 2>&1; echo "ended: $?" >> "$0"'
        engine.cli.docker("exec", "--detach", self.name, "sh", "-c", script, log, *argv)

    def wait(self, log: str, web: httpx.Client, path: str) -> None:
        """Wait until the program answers an HTTP request, and fail at once if it has exited."""

        def silent() -> str | None:
            try:
                web.get(path)
            except httpx.TransportError:
                said = self.tail(log)
                assert "\nended: " not in f"\n{said}", said
                return said or log
            return None

        wait_until(silent, log, SECONDS, poll=2)

    def tail(self, log: str) -> str:
        """Return the end of a log."""
        return self.run("sh", "-c", 'tail -n 40 "$0" 2> /dev/null || true', log)


def free_port() -> int:
    """Return a free port on the loopback interface."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


@contextmanager
def running(name: str, image: str, ca: Path, *mounts: Mount) -> Iterator[Server]:
    """Run the container during the block, replacing any that an interrupted run left."""
    options = ("--init", "--tmpfs=/tmp", "--env=HOME=/tmp")
    engine.cli.docker("rm", "--force", name)
    try:
        container = Confined(image, "host", "nobody", mounts=mounts, options=options)
        container.detach(name, "sleep", "infinity")
        server = Server(name)
        server.write(CA, ca.read_text())
        yield server
    finally:
        engine.cli.docker("rm", "--force", name)
