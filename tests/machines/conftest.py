"""Four hardened servers on one network, driven from this one; a cluster on three of them."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from citadelle import pki
from citadelle.base import files
from citadelle.base.progress import wait_until
from citadelle.base.workspace import Home
from citadelle.model import env, env_file
from citadelle.model.cluster import Cluster
from citadelle.model.located import Machine
from citadelle.prove import sandbox
from tests import operator
from tests.machines._cluster import BACK_SECONDS, RESERVE, UP_SECONDS, install, invoke
from tests.machines._laboratory import Laboratory
from tests.machines._server import ACCOUNT, DOCKER, Server, system
from tests.several import SEVERAL

# Their disks: out of the checkout, which the audit searches for secrets.
FOLDER = Path("/var/lib/citadelle-machines")
# The first primary's has Podman alone.
NAMES = {"srv1": DOCKER, "srv2": (), "srv3": (), "srv4": ()}
PURPOSE = "several"
# No download uses FTP; the client would give it to every container, as any other proxy.
PROXIES = '{"proxies": {"default": {"ftpProxy": "http://proxy.invalid"}}}'
NO_ENCRYPTION = """
- {controle: LI-04, justification: Serveurs sans dm-crypt., relu_par: essais, le: 2026-01-01,
   revoir_avant: 2099-01-01, selon_la_machine: true}
"""


@pytest.fixture(scope="session")
def lab(tmp_path_factory) -> Iterator[Laboratory]:
    """Start them, each with its engine."""
    if os.geteuid() != 0 or not shutil.which("mmdebstrap"):
        pytest.exit(
            "Ces machines demandent root (espaces de noms, moteurs) et mmdebstrap.",
            returncode=2,
        )
    env.create(home := Home(tmp_path_factory.mktemp("defaults")))
    laboratory = Laboratory(FOLDER, NAMES, system(env_file.load(home.env_file)))
    try:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in laboratory.environment.items():
                patch.setenv(name, value)
            patch.setattr(tempfile, "tempdir", None)  # it has read TMPDIR already
            (client := tmp_path_factory.mktemp("docker")).joinpath("config.json").write_text(
                PROXIES
            )
            patch.setenv("DOCKER_CONFIG", str(client))
            install(laboratory, *NAMES)
            yield laboratory
    finally:
        laboratory.stop()


@pytest.fixture(scope="session")
def machines(lab: Laboratory) -> list[Machine]:
    """Return them as the operator describes them."""
    return [lab.machine(name) for name in lab.hosts]


@pytest.fixture(scope="session")
def prepared(lab: Laboratory) -> Cluster:
    """Describe one, certify it, and prepare its machines."""
    home = sandbox.home(PURPOSE)
    for file in (home.env_file, home.machines, home.databases, home.compose_env):
        file.unlink(missing_ok=True)
    env.create(home, sandbox.overrides(PURPOSE))
    home.machines.write_text(SEVERAL + RESERVE.format("{}"))
    files.replace(home.path / "config/audit/ecarts.yml", NO_ENCRYPTION.encode())
    cluster = Cluster.load(home)
    pki.ensure(cluster)
    invoke(cluster, "machines.prepare", "--yes", "machines.check")
    return cluster


def _hang_up(host: Server, up: subprocess.Popen[str]) -> None:
    """End a machine's connection while Compose works by it: an idle one is just opened again."""
    networks = ("docker", "network", "ls", "--quiet", "--filter=label=fr.citadelle.cluster")

    def missing() -> str | None:
        return None if up.poll() is not None or host.run(*networks).stdout else "aucun réseau"

    wait_until(missing, f"Compose sur {host.name}", BACK_SECONDS, poll=0.1)
    host.run("pkill", "--full", f"^sshd-session: {ACCOUNT}")


@pytest.fixture(scope="session")
def cluster(lab: Laboratory, prepared: Cluster) -> Cluster:
    """Bring it up; the first try loses a machine on the way."""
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
    assert first.returncode == 2, said

    invoke(prepared, "up")
    return prepared
