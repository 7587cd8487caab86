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
        create(own, package)
    return found


def create(folder, *packages):
    """Install packages in a folder of their own."""
    assert shutil.which("micromamba"), f"ce test demande micromamba, qui installe {packages[0]}"
    install = ["micromamba", "create", "-qy", "-p", folder, "-c", "conda-forge", *packages]
    subprocess.run(install, check=True)
