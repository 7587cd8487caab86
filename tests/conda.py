"""Install from conda-forge the programs that Debian lacks."""

import shutil
import subprocess

from citadelle.base.workspace import ROOT


def program(name, package):
    """Return a program, installed under build/ unless the machine has one."""
    return shutil.which(name) or installed(name, package)


def installed(name, package):
    """Return a program under build/, where it is installed the first time."""
    own = ROOT / "build" / name
    found = own / "bin" / name
    if not found.exists():
        assert shutil.which("micromamba"), f"ce test demande {name}, ou micromamba qui l'installe"
        install = ["micromamba", "create", "-qy", "-p", own, "-c", "conda-forge", package]
        subprocess.run(install, check=True)
    return found
