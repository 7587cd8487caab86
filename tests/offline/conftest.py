"""Fixtures: a real exported bundle, and the offline machine that receives it."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from citadelle.airgap import minisign
from citadelle.base.workspace import ROOT
from citadelle.lab import sandbox
from tests import operator
from tests.machine import PLUGGED, Machine

# This allows for downloading wheels and packages and building images over a slow link.
EXPORT_SECONDS = 3600
# The name avoids build/airgap, which holds the operator's own signing key.
PURPOSE = "offline"
STATE = sandbox.home(PURPOSE).path
TARGET = "/opt/citadelle"
BUNDLE = PLUGGED
# Starts airgap-install, and kills it as soon as it loads images.
INTERRUPT = """
import subprocess, sys
with subprocess.Popen(sys.argv[1:], stdout=subprocess.PIPE, text=True) as install:
    for line in install.stdout:
        print(line, end="")
        if "… Images" in line:
            install.kill()
"""


@dataclass(frozen=True)
class Bundle:
    """An exported bundle."""

    folder: Path
    fingerprint: str


@pytest.fixture(scope="session")
def bundle() -> Iterator[Bundle]:
    """Export this checkout as the operator does, with a key of the test's own."""
    if os.geteuid() != 0:
        pytest.exit(
            "La machine isolée demande root (espaces de noms, second moteur).", returncode=2
        )
    signer, _ = minisign.load_or_create(STATE / "essai.key")
    home = sandbox.prepare(PURPOSE).home
    dist = STATE / "dist"
    shutil.rmtree(dist, ignore_errors=True)  # the bundle of a run that was cut short
    done = subprocess.run(
        operator.argv("airgap.export", f"--to={dist}", f"--key={STATE / 'essai.key'}"),
        cwd=ROOT,
        env=operator.environment(home),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=EXPORT_SECONDS,
        check=False,
    )
    print(done.stdout)
    assert done.returncode == 0, done.stdout
    (folder,) = (path for path in dist.iterdir() if (path / "MANIFEST.json").is_file())
    yield Bundle(folder, signer.fingerprint)
    shutil.rmtree(dist)  # more than a gigabyte


@pytest.fixture(scope="session")
def machine(bundle: Bundle) -> Iterator[Machine]:
    """A machine that has no network, and whose engine is empty."""
    found = Machine(bundle.folder, STATE / "machine")
    try:
        found.start_engine()
        yield found
    finally:
        found.stop()


@pytest.fixture(scope="session")
def images_at_first(machine: Machine) -> str:
    """The engine's images before the installation."""
    return machine.run("docker", "image", "ls", "--quiet").stdout


@pytest.fixture(scope="session")
def install(bundle: Bundle) -> list[str]:
    """The installation command."""
    return [f"{BUNDLE}/airgap-install", "--vers", TARGET, "--empreinte", bundle.fingerprint]


@pytest.fixture(scope="session")
def installed(machine: Machine, install: list[str], images_at_first: str) -> str:
    """Kill the installation while it loads images, run it again, and return its output."""
    killed = machine.run("python3", "-c", INTERRUPT, *install).stdout
    assert "… Images" in killed, killed
    assert "Prêt" not in killed
    done = machine.run(*install)
    print(done.stdout)
    assert done.returncode == 0, done.stdout
    return done.stdout


@pytest.fixture(scope="session")
def running(machine: Machine, installed: str) -> str:
    """Start the cluster with `invoke certs up`, and return the command's output."""
    done = machine.run("./bootstrap", "invoke", "certs", "up", cwd=TARGET)
    print(done.stdout)
    assert done.returncode == 0, done.stdout
    return done.stdout
