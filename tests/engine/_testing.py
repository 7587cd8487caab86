"""A Debian testing machine with its packaged Docker and the defaults of Docker 29."""

from __future__ import annotations

import hashlib
import resource
import shutil
import subprocess
from pathlib import Path

from citadelle.base.workspace import SITE
from citadelle.deploy.images import debian
from citadelle.model.settings import Settings
from tests.machine import Machine

SUITE = "forky"
PACKAGES = (
    *("docker.io", "docker-cli", "docker-compose", "docker-buildx", "iptables", "iproute2"),
    *("ca-certificates", "git", "mount", "procps", "python3"),
    # This is Debian 13's Python, because testing's own may be newer than a bundle's wheels.
    "python3.13-venv",
)
# The system is cached between runs. Delete this folder to get the current packages.
CACHE = SITE / "build" / "debian-testing"
# Docker 29 uses containerd's image store and a limit of 1,024 open files by default.
HARD = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
SETTINGS = {
    "features": {"containerd-snapshotter": True},
    "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1024, "Hard": HARD}},
}


def system(settings: Settings) -> Path:
    """Return the root of the Debian testing system, building it on first use."""
    root = CACHE / hashlib.sha256(" ".join((SUITE, *PACKAGES)).encode()).hexdigest()[:12]
    if root.is_dir():
        return root
    shutil.rmtree(CACHE, ignore_errors=True)
    CACHE.mkdir(parents=True)
    partial = root.with_suffix(".partial")
    # As in docker/Dockerfile, the signature is checked but not the date, since a mirror may lag.
    lines = debian.sources(settings, SUITE, "check-valid-until=no")[0], debian.sources(settings)[0]
    options = ["--variant=apt", f"--keyring={debian.KEYRING}", f"--include={','.join(PACKAGES)}"]
    # With a private mount namespace, a killed mmdebstrap leaves no mount under CACHE.
    argv = ["unshare", "--mount", "mmdebstrap", *options, SUITE, str(partial), "-"]
    subprocess.run(argv, input="\n".join(lines), text=True, check=True)
    return partial.rename(root)


def machine(settings: Settings, plugged: Path, state: Path) -> Machine:
    """Return a Debian testing machine that has no network and whose engine is not started."""
    return Machine(plugged, state, system=system(settings), settings=SETTINGS)
