"""Build the applications' image on first use, under a name derived from its sources."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import debian, image_build
from citadelle.model.settings import Settings

SOURCES = Path(__file__).with_name("image")
RECIPE = ("Dockerfile", "requirements.lock")
# These match Debian 13. Each manylinux tag is listed, because pip does not infer the older ones.
PYTHON, PLATFORMS = "3.13", ("manylinux2014", "manylinux_2_28", "manylinux_2_34")


def ensure(settings: Settings) -> str:
    """Build the image if it is missing, and return its name."""
    recipe = b"".join((SOURCES / name).read_bytes() for name in RECIPE)
    digest = hashlib.sha256(settings.base_image.encode() + recipe).hexdigest()
    image = f"citadelle-applications:{digest[:12]}"
    if image not in images.known():
        with tempfile.TemporaryDirectory() as context:
            for name in RECIPE:
                shutil.copy(SOURCES / name, context)
            _download(Path(context) / "wheels")
            base = f"--build-arg=BASE={debian.base_image(settings)}"
            argv = ["build", "--force-rm", f"--tag={image}", base, context]
            engine.cli.docker(*argv, seconds=image_build.BUILD_SECONDS)
    return image


def _download(target: Path) -> None:
    """Get the wheels with this machine's pip, which knows its index and its certificates."""
    machine = engine.cli.docker("info", "--format={{.Architecture}}").strip()
    argv = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--require-hashes"]
    argv += ["--only-binary=:all:", f"--python-version={PYTHON}", f"--dest={target}"]
    argv += [f"--platform={name}_{machine}" for name in PLATFORMS]
    subprocess.run([*argv, f"--requirement={SOURCES / 'requirements.lock'}"], check=True)
