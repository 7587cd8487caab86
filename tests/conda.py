"""Install from conda-forge the programs that Debian lacks."""

import shutil
import subprocess
from pathlib import Path

from citadelle.base.workspace import ROOT


def program(name, package):
    """Return a program, installed under build/ unless the machine has one."""
    own = ROOT / "build" / name
    found = shutil.which(name) or own / "bin" / name
    if not Path(found).exists():
        assert shutil.which("micromamba"), f"ce test demande {name}, ou micromamba qui l'installe"
        install = ["micromamba", "create", "-qy", "-p", own, "-c", "conda-forge", package]
        subprocess.run(install, check=True)
    return found
