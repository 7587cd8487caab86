"""Build the wheel and install it outside the checkout with no index, as an operator gets it."""

from __future__ import annotations

import os
import subprocess
import sys
import venv
from dataclasses import dataclass
from pathlib import Path

from citadelle.base.workspace import HOME_VARIABLE, ROOT
from tests.operator import COMMAND_SECONDS


@dataclass(frozen=True)
class Installed:
    """A Python environment that has the wheel."""

    path: Path

    @property
    def package(self) -> Path:
        """The installed code."""
        return next(self.path.glob("lib/*/site-packages")) / "citadelle"

    def run(self, folder, *argv, program="citadelle", seconds=COMMAND_SECONDS, **variables):
        """Run one of its programs from a folder, and return how it ended."""
        inherited = {k: v for k, v in os.environ.items() if k not in (HOME_VARIABLE, "PYTHONPATH")}
        return subprocess.run(
            [self.path / "bin" / program, *argv],
            cwd=folder,
            env=inherited | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=seconds,
            check=False,
        )

    def succeed(self, folder, *argv, **options) -> str:
        """Return what a command that must succeed prints."""
        done = self.run(folder, *argv, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


def install(folder: Path) -> Installed:
    """Build the wheel and install it, under the strictest umask; dependencies are this Python's."""
    build = ("-m", "hatchling", "build", "--target=wheel", f"--directory={folder}")
    subprocess.run([sys.executable, *build], cwd=ROOT, check=True)
    found = Installed(folder / "venv")
    venv.create(found.path, symlinks=True)
    dependencies = [path for path in sys.path if path.endswith("site-packages")]
    (found.package.parent / "dependencies.pth").write_text("\n".join(dependencies))
    pip = ("-m", "pip", "install", "--quiet", "--no-index", "--no-deps", "--no-compile")
    python = found.path / "bin" / "python"
    subprocess.run([python, *pip, *folder.glob("*.whl")], cwd=folder, umask=0o077, check=True)
    # The tests themselves would take ten times as long to compile, and are not run from here.
    compile_ = ("-m", "compileall", "-q", "-x", "_project/(tests|docs)", found.package)
    subprocess.run([python, *compile_], check=True)
    return found
