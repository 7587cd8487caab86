"""The operator's commands on both sides: export from an engine, install and run on a machine."""

from __future__ import annotations

from citadelle.airgap import minisign
from citadelle.model.cluster import Cluster
from citadelle.prove import sandbox
from tests import operator
from tests.machine import PLUGGED, Machine

PURPOSE = "engine"
STATE = sandbox.home(PURPOSE).path
DIST, KEY = STATE / "dist", STATE / "essai.key"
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
