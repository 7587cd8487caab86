"""Four hardened servers on one network, driven from this host, with a cluster on three."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from citadelle import pki
from citadelle.base.waiting import wait_until
from citadelle.lab import sandbox
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import Machine
from tests import operator
from tests.machines._cluster import (
    BACK_SECONDS,
    RESERVE,
    UP_SECONDS,
    accept_unencrypted,
    empty_home,
    invoke,
    servers,
)
from tests.machines._laboratory import Laboratory
from tests.machines._server import ACCOUNT, DOCKER, Server
from tests.several import SEVERAL

# srv1 hosts the first primary and has only Podman.
NAMES = {"srv1": DOCKER, "srv2": (), "srv3": (), "srv4": ()}
PURPOSE = "several"


@pytest.fixture(scope="session")
def lab(tmp_path_factory) -> Iterator[Laboratory]:
    """The four servers, each with its engine started."""
    with servers(NAMES, tmp_path_factory) as found:
        yield found


@pytest.fixture(scope="session")
def machines(lab: Laboratory) -> list[Machine]:
    """The servers as machines.yml describes them."""
    return [lab.machine(name) for name in lab.hosts]


@pytest.fixture(scope="session")
def prepared(lab: Laboratory) -> Cluster:
    """A cluster that has its files, certificates and prepared machines, and is not started."""
    home = empty_home(PURPOSE)
    env.create(home, sandbox.overrides(PURPOSE))
    home.machines.write_text(SEVERAL + RESERVE.format("{}"))
    accept_unencrypted(home)
    cluster = Cluster.load(home)
    pki.ensure(cluster)
    invoke(cluster, "machines.prepare", "--yes", "machines.check")
    return cluster


def _hang_up(host: Server, up: subprocess.Popen[str]) -> None:
    """Kill a server's SSH sessions while Compose uses them, and refuse new ones."""
    networks = ("docker", "network", "ls", "--quiet", "--filter=label=fr.citadelle.cluster")

    def missing() -> str | None:
        return None if up.poll() is not None or host.run(*networks).stdout else "aucun réseau"

    wait_until(missing, f"Compose sur {host.name}", BACK_SECONDS, poll=0.1)
    host.sh("systemctl stop ssh")
    host.run("pkill", "--full", f"^sshd-session: {ACCOUNT}")


@pytest.fixture(scope="session")
def cluster(lab: Laboratory, prepared: Cluster) -> Cluster:
    """The running cluster, whose first `up` loses its connection to srv3 and is run again."""
    argv, environment = operator.argv("up"), operator.environment(prepared.home)
    with subprocess.Popen(
        argv, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as first:
        assert first.stdout
        said = ""
        for line in first.stdout:
            said += line
            if "… etcd, passerelles" in line:
                _hang_up(lab.hosts["srv3"], first)
        first.wait(UP_SECONDS)
    print(said)
    lab.hosts["srv3"].sh("systemctl start ssh")
    assert first.returncode == 2, said

    invoke(prepared, "up")
    return prepared
