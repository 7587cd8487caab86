"""Helpers shared by the tests of a cluster on several machines."""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.clients import ssh
from citadelle.clients.patroni import Patroni
from citadelle.clients.ssh import tunnel
from citadelle.deploy import containers
from citadelle.lab import sandbox
from citadelle.machines import prepare
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file
from citadelle.model.finding import joined
from citadelle.observe import status
from citadelle.observe.operations.maintenance_state import nodes_of
from tests import operator
from tests.machines._laboratory import Laboratory
from tests.machines._server import ACCOUNT, PASSWORD, system
from tests.probes import audit

# These timeouts allow for building and sending images with four machines on two cores.
UP_SECONDS = 600
BACK_SECONDS = 120
# The load runs this long before a fault.
STEADY_SECONDS = 4
# The fourth machine is declared from the start, so that it already has the images.
RESERVE = "  srv4: {{ssh: srv4, address: 198.18.0.14, datacenter: dc1, nodes: {}}}\n"
# The servers' disks are outside the checkout, because the audit searches it for secrets.
FOLDER = Path("/var/lib/citadelle-machines")
# An FTP proxy affects no download, yet Docker's client would pass it to every container.
PROXIES = '{"proxies": {"default": {"ftpProxy": "http://proxy.invalid"}}}'


@contextmanager
def servers(names, tmp_path_factory):
    """Yield a laboratory whose servers are prepared, and which the operator's commands reach."""
    if os.geteuid() != 0 or not shutil.which("mmdebstrap"):
        pytest.exit(
            "Ces machines demandent root (espaces de noms, moteurs) et mmdebstrap.",
            returncode=2,
        )
    env.create(home := Home(tmp_path_factory.mktemp("defaults")))
    laboratory = Laboratory(FOLDER, names, system(env_file.load(home.env_file)))
    try:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in laboratory.environment.items():
                patch.setenv(name, value)
            patch.setattr(tempfile, "tempdir", None)  # tempfile has cached the old TMPDIR
            (client := tmp_path_factory.mktemp("docker")).joinpath("config.json").write_text(
                PROXIES
            )
            patch.setenv("DOCKER_CONFIG", str(client))
            install(laboratory, *names)
            yield laboratory
    finally:
        laboratory.stop()


def empty_home(purpose: str) -> Home:
    """Return a sandbox's home, without the keyring or the takeover that an interrupted run left."""
    home = sandbox.home(purpose)
    shutil.rmtree(home.path, ignore_errors=True)
    home.path.mkdir(parents=True)
    return home


def accept_unencrypted(home):
    """Declare the unencrypted disks as an accepted deviation for the audit."""
    audit.accept(home, "LI-04")


def invoke(cluster: Cluster, *task: str, code: int = 0, stdin: str = "") -> str:
    """Run a long operator's command, check its exit code and return its output."""
    done = operator.invoke(cluster.home, *task, stdin=stdin, seconds=2 * UP_SECONDS)
    print(done.stdout, done.stderr)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def problems(cluster: Cluster) -> str | None:
    """Return what keeps the cluster from being healthy, if anything does."""
    return joined(status.observe(cluster).problems()) or None


def ensure_primary(cluster: Cluster, name: str) -> None:
    """Wait until the cluster is healthy, and make this node its primary."""
    wait_until(lambda: problems(cluster), "Un cluster sain", BACK_SECONDS)
    if Patroni(cluster).leader() != name:
        invoke(cluster, "switchover", "--to", name)


def write_machines(cluster: Cluster, text: str) -> Cluster:
    """Write machines.yml, and return the reloaded cluster."""
    cluster.home.machines.write_text(text)
    return Cluster.load(cluster.home)


def install(lab: Laboratory, *names: str) -> None:
    """Prepare new servers, as docs/production.md says."""
    for name in names:
        lab.hosts[name].sh(f"usermod -aG docker {ACCOUNT}")
        tunnel.close(lab.machine(name))
    prepare.install(ssh.obtain_sudo(map(lab.machine, names), lambda _: PASSWORD), Steps())


def reinstall(lab: Laboratory, name: str) -> None:
    """Give a server that is off a new system, and prepare it."""
    lab.hosts[name].wipe()
    lab.boot(name)
    install(lab, name)


def open_firewalls(lab: Laboratory, cluster: Cluster) -> None:
    """Run on each server the lines for VRRP that `invoke flows` gives."""
    lines = invoke(cluster, "flows", "--form", "firewalld").splitlines()
    for machine in cluster.topology.machines:
        lab.hosts[machine.name].sh("\n".join(line for line in lines if "--direct" not in line))


@contextmanager
def turned_off(lab, jobs, server):
    """Cut a server's power for the block; it has started its own nodes again when this ends."""
    lab.hosts[server].cut_power()
    jobs.absent = nodes = nodes_of(jobs.cluster.topology, server)
    try:
        jobs.wait_members()
        yield
    finally:
        lab.hosts[server].boot()
        jobs.absent = ()

    def stopped():
        # A PostgreSQL node that has missed a restore does not start.
        states = containers.health(jobs.cluster)
        return ", ".join(n for n in nodes if states[n] != "healthy" and n not in jobs.cluster.pg)

    wait_until(lambda: stopped() or None, f"{server} de retour", BACK_SECONDS)
