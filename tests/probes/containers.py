"""Reach the inside of the cluster's containers through the engine client of the commands."""

from __future__ import annotations

import subprocess

from testinfra.backend.base import BaseBackend, CommandResult
from testinfra.host import Host

from citadelle.clients import engine
from citadelle.model.topology import Topology

SECONDS = 120


class Backend(BaseBackend):
    """A testinfra backend for a container of any machine, under Docker or Podman."""

    NAME = "citadelle"

    def __init__(self, container: str, user: str) -> None:
        self.container, self.user = container, user
        super().__init__(container)

    def run(self, command: str, *args: str, **_: object) -> CommandResult:
        """Run a shell command in the container."""
        script = self.get_command(command, *args)
        line = engine.exec_command(self.container, "/bin/sh", "-c", script, user=self.user)
        # testinfra's callers judge the exit code.
        done = subprocess.run(line, capture_output=True, timeout=SECONDS, check=False)
        return self.result(done.returncode, self.encode(script), done.stdout, done.stderr)


class Containers:
    """Testinfra hosts, by the name that the topology gives a container."""

    def __init__(self, topology: Topology) -> None:
        self.topology = topology

    def __call__(self, name: str, account: int | None = None) -> Host:
        """Return the container ``name`` (``etcd1``, ``pg1-gw``, ...) as a testinfra host.

        Commands run as the image's default account, unless another is given.
        """
        backend = Backend(self.topology.container(name), "" if account is None else str(account))
        host = Host(backend)
        backend.set_host(host)
        return host


def image_of(topology: Topology, name: str) -> str:
    """Return the image that a container runs, located on its machine."""
    return topology.there(engine.containers.get(topology.container(name)).image_id, name)
