"""Clusters made by the code of earlier releases, and the image in which samples are made."""

import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
from dotenv import dotenv_values

from citadelle.base.workspace import ROOT, Home
from citadelle.deploy.images import image_build
from citadelle.lab import sandbox
from tests.compat import _releases
from tests.operator import change_env, environment

PURPOSE = "compat"
# A release builds its own images.
SECONDS = 3600


@dataclass(frozen=True)
class Checkout:
    """The code of one commit, driving the cluster of a home."""

    path: Path
    home: Home

    def invoke(self, *task, stdin="", code=0):
        """Run a task as the operator does; return its output or its error, on one line."""
        done = subprocess.run(
            [self.path / "bootstrap", "invoke", *task],
            env=environment(self.home),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=SECONDS,
            check=False,  # the exit code is asserted below
        )
        print(done.stdout, done.stderr)
        assert done.returncode == code, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        return " ".join((done.stderr if code == 2 else done.stdout).split())


@pytest.fixture(scope="module")
def new():
    """Yield the current checkout, with a home that is empty at first."""
    home = sandbox.home(PURPOSE)
    sandbox.remove(home)
    shutil.rmtree(home.path, ignore_errors=True)
    home.path.mkdir(parents=True)
    yield Checkout(ROOT, home)
    sandbox.remove(home)


@pytest.fixture(scope="module")
def described(request, new):
    """Return a checkout of the module's ``RELEASE``, once it has written its configuration."""
    release = Checkout(_releases.extracted(request.module.RELEASE), new.home)
    release.invoke("env")
    values = sandbox.overrides(PURPOSE)
    # Format 1 has a variable for each node's port: HAPROXY2_RW_PUBLISHED_PORT.
    for name in [name for name in values if name.endswith("_PUBLISHED_PORTS")]:
        for number, port in enumerate(values[name].split(","), 1):
            values[name.removesuffix("S").replace("_", f"{number}_", 1)] = port
    known = dotenv_values(new.home.env_file)
    change_env(new.home, **{name: value for name, value in values.items() if name in known})
    return release


@pytest.fixture(scope="module")
def old(described):
    """Return the release's checkout, with its cluster running."""
    described.invoke("certs", "up")
    return described


@pytest.fixture(scope="session")
def mask_image():
    """Return the image that CITADELLE_PG_IMAGE names, or else build it; no cluster starts."""
    given = os.environ.get("CITADELLE_PG_IMAGE")
    return given or image_build.provide(sandbox.prepare("samples"), "mask")
