"""Helpers that export a bundle from an engine, then install and run it on a machine."""

from __future__ import annotations

import shutil
from contextlib import contextmanager
from pathlib import Path

from citadelle.airgap import minisign
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from tests import operator
from tests.machine import PLUGGED, Machine
from tests.machines._laboratory import Laboratory
from tests.machines._server import system

PURPOSE = "engine"
STATE = sandbox.home(PURPOSE).path
DIST, KEY = STATE / "dist", STATE / "essai.key"
FOLDER = Path("/var/lib/citadelle-podman")
TARGET = "/opt/citadelle"
# This allows for downloading wheels and building images over a slow link.
EXPORT_SECONDS = 3600


def export(
    sender: Cluster, name: str, engine: Machine | None = None, socket: str = "/run/docker.sock"
) -> str:
    """Export what a first installation needs, with the host's engine or that of ``engine``.

    Return the path of the bundle as the simulated machines see it.
    """
    options = (f"--to={DIST / name}", f"--key={KEY}", "--only=repository,wheels,images")
    host = {"DOCKER_HOST": f"unix:///proc/{engine.pid}/root{socket}"} if engine else {}
    done = operator.invoke(sender.home, "airgap.export", *options, seconds=EXPORT_SECONDS, **host)
    print(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr
    (manifest,) = (DIST / name).glob("*/MANIFEST.json")
    return f"{PLUGGED}/{manifest.parent.relative_to(DIST)}"


def install(machine: Machine, bundle: str) -> str:
    """Verify and install a bundle."""
    trust = ("--empreinte", minisign.load(KEY).fingerprint)
    return check_output(machine, f"{bundle}/airgap-install", "--vers", TARGET, *trust)


@contextmanager
def server(sender, bundle, without=()):
    """Yield a hardened server that lacks the files of ``without`` and has the bundle."""
    lab = Laboratory(FOLDER, {"seul": without}, system(sender.settings))
    try:
        found = lab.hosts["seul"]
        shutil.copytree(DIST / Path(bundle).relative_to(PLUGGED), f"/proc/{found.pid}/root{bundle}")
        if not without:
            found.sh("systemctl enable --now docker")
        install(found, bundle)
        yield found
    finally:
        lab.stop()


def invoke(machine: Machine, *task: str) -> str:
    """Run tasks of the installed project."""
    return check_output(machine, f"{TARGET}/bootstrap", "invoke", *task)


def check_output(machine: Machine, *argv: str) -> str:
    """Run a command that must succeed, and return its output."""
    done = machine.run(*argv)
    print(done.stdout)
    assert done.returncode == 0, done.stdout
    return done.stdout.strip()


def build(machine: Machine, name: str, recipe: str) -> None:
    """Build an image on the machine from the text of a Dockerfile."""
    script = 'printf "%s\\n" "$2" | docker build --quiet --network=none --tag="$1" -'
    check_output(machine, "sh", "-c", script, "sh", name, recipe)
