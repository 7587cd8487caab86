"""Test with the real engine that the image archive is reproducible and loads unchanged."""

from __future__ import annotations

import io
import secrets
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from citadelle.airgap import archives
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine


def _tar(name: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        info = tarfile.TarInfo(name)
        info.size = 3
        archive.addfile(info, io.BytesIO(b"abc"))
    return buffer.getvalue()


@dataclass(frozen=True)
class Images:
    """A base, and two images made from it, which share its layer."""

    base: str
    names: tuple[str, ...]

    def identifiers(self, folder: Path) -> dict[str, str]:
        """Return the digest of each image's configuration, which no image store changes."""
        engine.cli.docker("save", f"--output={folder / 'brut'}", *self.names)
        return archives.rewrite_images(folder / "brut", folder / "net")

    def remove(self) -> None:
        """Remove the images and their layers from the engine."""
        engine.cli.docker("image", "rm", "--force", *self.names)

    def rewritten(self, folder: Path, order: tuple[str, ...]) -> Path:
        """Save the images in the given order, and return the rewritten archive."""
        folder.mkdir()
        engine.cli.docker("save", f"--output={folder / 'brut'}", *order)
        archives.rewrite_images(folder / "brut", folder / "net")
        return folder / "net"


@pytest.fixture
def images(tmp_path: Path) -> Iterator[Images]:
    """Tiny images whose names are unique to this test."""
    try:
        engine.require()
    except CitadelleError as error:
        pytest.exit(str(error), returncode=2)
    family = f"citadelle-essai-{secrets.token_hex(4)}"
    base, *others = (f"{family}/{name}:1" for name in ("base", "un", "deux"))
    (tmp_path / "base.tar").write_bytes(_tar("fond"))
    engine.cli.docker("import", str(tmp_path / "base.tar"), base)
    for name in others:
        container = engine.cli.docker("create", base, "/rien").strip()
        engine.cli.docker("cp", "-", f"{container}:/", stdin=_tar(name.replace("/", "-")))
        engine.cli.docker("commit", container, name)
        engine.cli.docker("rm", container)
    found = Images(base, (base, *others))
    yield found
    found.remove()


def test_archive_does_not_depend_on_the_order_of_images(images: Images, tmp_path: Path) -> None:
    first = images.rewritten(tmp_path / "1", images.names)
    second = images.rewritten(tmp_path / "2", images.names[::-1])

    assert first.read_bytes() == second.read_bytes()


def test_loaded_images_keep_their_names_and_identifiers(images: Images, tmp_path: Path) -> None:
    before = images.identifiers(tmp_path)
    archive = images.rewritten(tmp_path / "1", images.names)
    images.remove()
    engine.cli.docker("load", f"--input={archive}")

    assert images.identifiers(tmp_path) == before


def test_loaded_image_has_its_own_files_and_those_of_its_base(
    images: Images, tmp_path: Path
) -> None:
    archive = images.rewritten(tmp_path / "1", images.names)
    images.remove()
    engine.cli.docker("load", f"--input={archive}")
    container = engine.cli.docker("create", images.names[1], "/rien").strip()
    engine.cli.docker("export", f"--output={tmp_path / 'contenu.tar'}", container)
    engine.cli.docker("rm", container)

    with tarfile.open(tmp_path / "contenu.tar") as content:
        names = set(content.getnames())
    assert {"fond", images.names[1].replace("/", "-")} <= names
