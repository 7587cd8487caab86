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
# Wheels come from a mirror, images may have to be built: named for a slow line.
EXPORT_SECONDS = 3600


def export(
    sender: Cluster, name: str, engine: Machine | None = None, socket: str = "/run/docker.sock"
) -> str:
    """Export what a first installation needs, by this machine's engine or by another one's.

    Returns where machines see the bundle.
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
    return said(machine, f"{bundle}/airgap-install", "--vers", TARGET, *trust)


@contextmanager
def server(sender, bundle, without=()):
    """Yield a hardened server, less some of its files, with the bundle installed."""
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
    return said(machine, f"{TARGET}/bootstrap", "invoke", *task)


def said(machine: Machine, *argv: str) -> str:
    """Run a command that must succeed, and return its output."""
    done = machine.run(*argv)
    print(done.stdout)
    assert done.returncode == 0, done.stdout
    return done.stdout.strip()


def build(machine: Machine, name: str, recipe: str) -> None:
    """Build an image there from a few lines."""
    script = 'printf "%s\\n" "$2" | docker build --quiet --network=none --tag="$1" -'
    said(machine, "sh", "-c", script, "sh", name, recipe)
