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
    # Debian 13's, for the project: a bundle has no wheels for a later Python.
    "python3.13-venv",
)
# Kept for the next run; without it, the packages of the day are taken.
CACHE = SITE / "build" / "debian-testing"
# What Docker 29 does without being told: containerd's image store, 1,024 open files.
HARD = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
SETTINGS = {
    "features": {"containerd-snapshotter": True},
    "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1024, "Hard": HARD}},
}


def system(settings: Settings) -> Path:
    """Return the root of that Debian, made once from the mirror."""
    root = CACHE / hashlib.sha256(" ".join((SUITE, *PACKAGES)).encode()).hexdigest()[:12]
    if root.is_dir():
        return root
    shutil.rmtree(CACHE, ignore_errors=True)
    CACHE.mkdir(parents=True)
    partial = root.with_suffix(".partial")
    # As docker/Dockerfile takes this suite: its signature is checked, but a mirror may lag.
    lines = debian.sources(settings, SUITE, "check-valid-until=no")[0], debian.sources(settings)[0]
    options = ["--variant=apt", f"--keyring={debian.KEYRING}", f"--include={','.join(PACKAGES)}"]
    # Its mounts are its own: none is left below CACHE if it is killed.
    argv = ["unshare", "--mount", "mmdebstrap", *options, SUITE, str(partial), "-"]
    subprocess.run(argv, input="\n".join(lines), text=True, check=True)
    return partial.rename(root)


def machine(settings: Settings, plugged: Path, state: Path) -> Machine:
    """Return such a machine, without a network; its engine is not started."""
    return Machine(plugged, state, system=system(settings), settings=SETTINGS)
