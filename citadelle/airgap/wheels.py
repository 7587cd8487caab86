"""Download the wheels of Citadelle and Patroni for each Python version of the target hosts.

pip checks each download against the lock file, and cached wheels are checked again before reuse.
No sdist is ever built here: a project that publishes no wheel gets the one built for the images.
"""

from __future__ import annotations

import platform
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from citadelle.airgap import disk_space, lockfile
from citadelle.airgap.disk_space import explain_write_errors
from citadelle.airgap.lockfile import PinnedRequirement
from citadelle.base import urls
from citadelle.base.errors import CitadelleError
from citadelle.base.files import digest
from citadelle.base.numbers import decimal
from citadelle.base.progress import Steps, console, table
from citadelle.base.workspace import ROOT, SITE
from citadelle.deploy import images
from citadelle.deploy.images import image_build
from citadelle.model.cluster import Cluster

CACHE = SITE / "build" / "airgap" / "cache" / "wheels"
FOLDER = SITE / "dist" / "wheels"
PROJECT = ROOT / "requirements.lock"
# The project's version, and those of RHEL 8 to 10 (3.11, 3.12), Debian 12 (3.11) and Debian 13.
PYTHONS = ("3.11", "3.12", "3.13", "3.14")
# Patroni runs without containers only on RHEL's Python versions; the images have their own wheels.
PATRONI_PYTHONS = ("3.11", "3.12")
# The folder of the images' wheels, which are built by the images' Python.
IMAGES = "patroni"
# RHEL 8, the oldest of these hosts, has glibc 2.28 (PEP 600).
_GLIBC_MINORS = (28, 27, 26, 24, 17, 12, 5)
# Long enough to download fifty wheels over a slow link.
_SECONDS = 1800
_ERROR_LINES = 6


@dataclass(frozen=True)
class WheelSet:
    """The wheels of one lock file for one Python version; ``place`` is their subfolder."""

    place: str
    python: str
    lock: Path
    listing: str


def sets() -> list[WheelSet]:
    """Return every set of wheels except that of the images."""
    project = [WheelSet(f"py{one}", one, PROJECT, "requirements.lock") for one in PYTHONS]
    patroni = [
        WheelSet(f"patroni-el/py{one}", one, images.LOCK, "requirements.txt")
        for one in PATRONI_PYTHONS
    ]
    return project + patroni


def run(cluster: Cluster, to: str, steps: Steps) -> Path:
    """Write every set under ``to`` (``dist/wheels`` if it is empty), and return that folder.

    Raises:
        CitadelleError: the folder holds something else than an earlier run's wheels, a wheel is
            unavailable, the index is unreachable, or the disk is full.
    """
    folder = Path(to).expanduser().resolve() if to else FOLDER
    _require_only_wheels(folder)
    image_build.wheels(cluster, steps)
    partial = folder.with_name(f"{folder.name}.partial")
    with disk_space.explain_disk_full(folder):
        shutil.rmtree(partial, ignore_errors=True)
        gather(partial, platform.machine(), steps)
        shutil.rmtree(folder, ignore_errors=True)
        partial.rename(folder)
    return folder


def _require_only_wheels(folder: Path) -> None:
    """Refuse a folder whose replacement would delete files that this command did not write."""
    ours = {IMAGES, *(one.place.partition("/")[0] for one in sets())}
    if others := sorted(p.name for p in folder.glob("*") if p.name not in ours or p.is_file()):
        raise CitadelleError(
            f"{folder} contient autre chose que des wheels ({others[0]}), et serait remplacé : "
            "donnez à --to un dossier neuf ou vide."
        )


def report(folder: Path) -> None:
    """Print the number and size of the wheels in each set, and how to install a set."""
    grid = table("Roues", "Dossier", "Roues", "Mo", numbers=("Roues", "Mo"))
    for place in (*(one.place for one in sets()), IMAGES):
        found = list((folder / place).glob("*.whl"))
        grid.add_row(place, str(len(found)), decimal(sum(p.stat().st_size for p in found) / 1e6))
    console.print(grid)
    console.print(f"Dossier : {folder}. Dans celui d'un Python, son fichier de hachages en main :")
    console.print("  pip install --no-index --find-links . --require-hashes -r requirements.lock")


def gather(folder: Path, machine: str, steps: Steps) -> None:
    """Write every set under a folder, and copy the images' prebuilt wheels to ``patroni/``.

    Raises:
        CitadelleError: a wheel is unavailable, the index is unreachable, or the disk is full.
    """
    for one in sets():
        with steps.step(f"Roues {one.place}"):
            _gather(one, folder / one.place, machine)
    with explain_write_errors(folder):
        shutil.copytree(image_build.WHEELS, folder / IMAGES)


def _gather(one: WheelSet, target: Path, machine: str) -> None:
    wanted = lockfile.read(one.lock, one.python, machine)
    cache = CACHE / machine / one.place
    with explain_write_errors(cache):
        cache.mkdir(parents=True, exist_ok=True)
        _prune_cache(cache, wanted)
        _copy_pure(cache, wanted)
        missing = [pinned for pinned in wanted if _find(cache, pinned) is None]
        if missing:
            _download(missing, cache, one.python, machine)
    with explain_write_errors(target):
        target.mkdir(parents=True)
        lines = [_copy_wheel(cache, target, pinned) for pinned in wanted]
        (target / one.listing).write_text("".join(lines), encoding="utf-8")


def _copy_wheel(cache: Path, target: Path, pinned: PinnedRequirement) -> str:
    wheel = _find(cache, pinned)
    if wheel is None:
        raise CitadelleError(f"{pinned.name} {pinned.version} : roue reçue, mais pas la bonne.")
    shutil.copyfile(wheel, target / wheel.name)
    return f"{pinned.line(digest(wheel, 'sha256'))}\n"


def _find(cache: Path, pinned: PinnedRequirement) -> Path | None:
    wheels = (
        path for path in cache.glob("*.whl") if lockfile.name_and_version(path)[0] == pinned.name
    )
    return next((path for path in wheels if _is_trusted(path, pinned)), None)


def _is_trusted(path: Path, pinned: PinnedRequirement) -> bool:
    """Tell whether a wheel matches the lock file, or is the one built for the images."""
    return pinned.is_wheel(path) or _is_same(path, image_build.WHEELS / path.name)


def _is_same(path: Path, other: Path) -> bool:
    return other.is_file() and digest(path, "sha256") == digest(other, "sha256")


def _prune_cache(cache: Path, wanted: Iterable[PinnedRequirement]) -> None:
    """Remove cached files that are outdated, incomplete or corrupt."""
    kept = {_find(cache, pinned) for pinned in wanted}
    for path in cache.iterdir():
        if path not in kept:
            path.unlink()


def _copy_pure(cache: Path, wanted: Iterable[PinnedRequirement]) -> None:
    """Reuse the pure-Python wheels that were built from sdists for the images.

    They run on any Python 3, and their build checked each sdist against the same lock file.
    """
    built = {
        lockfile.name_and_version(path): path for path in image_build.WHEELS.glob("*-none-any.whl")
    }
    for pinned in wanted:
        path = built.get((pinned.name, pinned.version))
        if path is not None and not pinned.is_wheel(path):
            shutil.copyfile(path, cache / path.name)


def _download(missing: Sequence[PinnedRequirement], cache: Path, python: str, machine: str) -> None:
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as file:
        file.write("".join(f"{pinned.line(*pinned.hashes)}\n" for pinned in missing))
        file.flush()
        argv = [sys.executable, "-m", "pip", "download", "--quiet", "--disable-pip-version-check"]
        argv += ["--only-binary=:all:", "--no-deps", "--require-hashes", f"--dest={cache}"]
        argv += ["--implementation=cp", f"--python-version={python}"]
        argv += [f"--abi={abi}" for abi in (f"cp{python.replace('.', '')}", "abi3", "none")]
        argv += [f"--platform={one}" for one in platforms(machine)]
        try:
            result = subprocess.run(
                [*argv, f"--requirement={file.name}"],
                capture_output=True,
                text=True,
                timeout=_SECONDS,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise CitadelleError(
                f"pip n'a pas fini en {_SECONDS} s : relancez, ce qui est là est gardé."
            ) from None
    if result.returncode:
        raise _failed(urls.without_credentials(result.stderr), python)


def platforms(machine: str) -> list[str]:
    """Return the platform tags that every target host supports, best first (PEP 600)."""
    names = [f"manylinux_2_{minor}_{machine}" for minor in _GLIBC_MINORS]
    legacy = ["manylinux2014", "manylinux2010", "manylinux1"]
    return [*names, *(f"{name}_{machine}" for name in legacy)]


def _failed(stderr: str, python: str) -> CitadelleError:
    lines = [line for line in stderr.strip().splitlines() if not line.startswith("WARNING")]
    tail = "\n".join(lines[-_ERROR_LINES:])
    return CitadelleError(
        f"pip n'a pas obtenu les roues de Python {python} (proxy : HTTPS_PROXY, PIP_CERT ; miroir "
        f": PIP_INDEX_URL). Relancez, ce qui est là est gardé.\n{tail}"
    )
