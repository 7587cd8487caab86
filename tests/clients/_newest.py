"""Build the image of the newest drivers that Debian testing, PyPI and npm have, once a week.

No version is pinned, since this image is there to show what a new release breaks. Nothing that pip
and npm download runs outside a container.
"""

import hashlib
import os
import shutil
import subprocess
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from citadelle.base.workspace import ROOT
from citadelle.clients import engine
from citadelle.deploy import images
from tests import conda
from tests.clients._drivers import PROGRAMS

REPOSITORY = "citadelle-newest-drivers"
SOURCES = Path(__file__).with_name("newest")
WHEELS = ("psycopg[binary,pool]", "asyncpg", "django", "sqlalchemy")


def image(pinned):
    """Return this week's image, which replaces the earlier ones."""
    recipe = hashlib.sha256(pinned.encode())
    for path in (Path(__file__), *sorted(SOURCES.iterdir())):
        recipe.update(path.read_bytes())
    name = f"{REPOSITORY}:{datetime.now(UTC):%G-%V}-{recipe.hexdigest()[:12]}"
    known = engine.images.identifiers(REPOSITORY)
    if name not in known:
        with tempfile.TemporaryDirectory() as scratch:
            context = Path(scratch)
            images.copy_sources(context, SOURCES)
            for path in (ROOT / "docker/apt/add-testing", *PROGRAMS.glob("*.go")):
                shutil.copy(path, context)
            _install_runtimes(context / "runtimes")
            engine.images.build(context, name, arguments={"PINNED": pinned}, cache=False)
        engine.images.remove(*known)
    return name


def _install_runtimes(folder):
    """Install Python, Node.js and their drivers on this machine, which knows its registries."""
    conda.create(folder, "python", "pip", "nodejs")
    environment = os.environ | {"PATH": f"{folder / 'bin'}{os.pathsep}{os.environ['PATH']}"}
    for argv in (
        ["python", "-m", "pip", "install", "--quiet", "--only-binary=:all:", *WHEELS],
        ["npm", "install", "--ignore-scripts", "--no-audit", f"--prefix={folder}", "pg"],
    ):
        subprocess.run(argv, env=environment, check=True)
