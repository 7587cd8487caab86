"""Test how wheels are cached, verified and fetched again, with the real pip and a local index."""

from __future__ import annotations

import hashlib
import zipfile
from pathlib import Path

import pytest

from citadelle.airgap import wheels
from citadelle.airgap.wheels import WheelSet
from citadelle.base.errors import CitadelleError
from citadelle.deploy.images import image_build

NAME = "essai-1.0-cp312-cp312-manylinux_2_17_x86_64.whl"


def write_wheel(folder: Path, name: str, content: str = "") -> Path:
    """Write the smallest wheel that pip accepts."""
    folder.mkdir(exist_ok=True)
    project, version, *tags = name.removesuffix(".whl").split("-")
    info = f"{project}-{version}.dist-info"
    with zipfile.ZipFile(folder / name, "w") as archive:
        about = f"Metadata-Version: 2.1\nName: {project}\nVersion: {version}\n"
        archive.writestr(f"{info}/METADATA", about)
        archive.writestr(f"{info}/WHEEL", f"Wheel-Version: 1.0\nTag: {'-'.join(tags)}\n")
        archive.writestr(f"{project}.py", content)
        archive.writestr(f"{info}/RECORD", "")
    return folder / name


def digest(path: Path) -> str:
    """Return a file's SHA-256."""
    return hashlib.sha256(path.read_bytes()).hexdigest()


class WheelFolders:
    """A local index, a lock file that requires one wheel, the cache and the output folder."""

    def __init__(self, folder: Path) -> None:
        self.index = folder / "index"
        self.cache = folder / "cache" / "x86_64" / "py3.12"
        self.lock = folder / "lock"
        self.target = folder / "sortie"
        self.wheel = write_wheel(self.index, NAME)
        self.lock.write_text(f"essai==1.0 --hash=sha256:{digest(self.wheel)}\n")

    def gather(self) -> None:
        """Export the wheel set to the output folder."""
        one = WheelSet("py3.12", "3.12", self.lock, "requirements.lock")
        wheels._gather(one, self.target, "x86_64")


@pytest.fixture
def folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> WheelFolders:
    """The test's folders, with pip restricted to the local index as with a company's mirror."""
    found = WheelFolders(tmp_path)
    monkeypatch.setattr(wheels, "CACHE", tmp_path / "cache")
    monkeypatch.setattr(image_build, "WHEELS", tmp_path / "patroni")
    monkeypatch.setenv("PIP_CONFIG_FILE", "/dev/null")
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(found.index))
    return found


def test_wheel_of_another_python_is_taken(folders: WheelFolders) -> None:
    """The export also writes the lock file that pip needs on the offline machine."""
    folders.gather()

    assert (folders.target / NAME).read_bytes() == folders.wheel.read_bytes()
    expected = f"essai==1.0 --hash=sha256:{digest(folders.wheel)}\n"
    assert (folders.target / "requirements.lock").read_text() == expected


def test_cached_wheel_is_reused(folders: WheelFolders, tmp_path: Path) -> None:
    """An interrupted export can resume without the index."""
    folders.cache.mkdir(parents=True)
    folders.wheel.rename(folders.cache / NAME)
    folders.gather()

    assert (folders.target / NAME).is_file()


def test_spoilt_wheel_is_fetched_again(folders: WheelFolders) -> None:
    folders.cache.mkdir(parents=True)
    (folders.cache / NAME).write_bytes(folders.wheel.read_bytes()[:-1])
    folders.gather()

    assert (folders.target / NAME).read_bytes() == folders.wheel.read_bytes()


def test_altered_wheel_is_refused(folders: WheelFolders) -> None:
    """The index has a wheel of this name, but its hash differs from the lock file's."""
    write_wheel(folders.index, NAME, "mal()")

    with pytest.raises(CitadelleError, match=r"Python 3\.12"):
        folders.gather()
    assert not folders.target.exists()


def test_wheel_of_an_earlier_lock_is_removed(folders: WheelFolders) -> None:
    """The offline machine's pip would otherwise have two versions to choose from."""
    folders.cache.mkdir(parents=True)
    old = write_wheel(folders.cache, NAME.replace("1.0", "0.9"))
    folders.gather()

    assert not old.exists()


def test_sdist_comes_from_the_images(folders: WheelFolders, tmp_path: Path) -> None:
    """A package with no wheel on the index uses the portable wheel built for the images."""
    built = write_wheel(tmp_path / "patroni", "essai-1.0-py3-none-any.whl")
    folders.lock.write_text(f"essai==1.0 --hash=sha256:{'0' * 64}\n")  # the hash of the sdist
    folders.gather()

    assert digest(built) in (folders.target / "requirements.lock").read_text()


def test_wheel_for_a_newer_host_is_refused(folders: WheelFolders) -> None:
    """RHEL 8's glibc would not load it."""
    folders.wheel.unlink()
    newer = write_wheel(folders.index, NAME.replace("2_17", "2_34"))
    folders.lock.write_text(f"essai==1.0 --hash=sha256:{digest(newer)}\n")

    with pytest.raises(CitadelleError, match="pip n'a pas obtenu"):
        folders.gather()
