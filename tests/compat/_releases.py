"""Take the code of each release from git, and run it without a cluster."""

import subprocess
import sys

from citadelle.base.workspace import ROOT
from citadelle.clients import engine

# The first three releases have the number 1.0.0.
COMMITS = {
    "format-1": "c34f391",
    "format-2": "d460831",
    "format-3": "942d7a4",
    "1.1.0": "c0089a3",
    "1.2.0": "a7af30de",
    "1.3.0": "bcedd44f",
    "1.4.0": "f186b57d",
    "1.5.0": "17ec02d1",
    "1.6.0": "91f51f08",
    "2.0.0": "9edf1fc9",
}


def since(first):
    """Return this release and the later ones."""
    names = list(COMMITS)
    return names[names.index(first) :]


def archive(commit, folder=""):
    """Return a commit's files, or those of one of its folders, as a tar archive."""
    return subprocess.check_output(["git", "-C", ROOT, "archive", f"{commit}:{folder}"])


def extracted(commit):
    """Return a folder that has the files of a commit."""
    path = ROOT / "build" / "releases" / commit
    path.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", path], input=archive(commit), check=True)
    return path


def install_programs(release, container, folder):
    """Put a release's backup programs in a container, with the package that they import."""
    for source, name in (("docker/backup", "backup"), ("citadelle", "citadelle")):
        files = archive(COMMITS[release], source)
        engine.execute(container, "mkdir", "-p", f"{folder}/{name}")
        engine.execute(container, "tar", "-xC", f"{folder}/{name}", stdin=files)


def python(release, *arguments, **options):
    """Run this checkout's Python in the folder of a release, and return its output."""
    argv, folder = [sys.executable, *map(str, arguments)], extracted(COMMITS[release])
    done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
