"""Fixtures for a local upstream: repositories of real RPMs, their keys and their YAML files."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import yaml

from citadelle.airgap import rpms
from citadelle.airgap.rpms import Request, Resolution, dnf
from citadelle.airgap.rpms.config import Target
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy.images import image_build
from tests.airgap._rpms import Forge, Signer, Spec, Workshop
from tests.airgap._server import Mirror
from tests.unit import factory


@pytest.fixture(scope="session")
def image() -> str:
    """The image of `invoke airgap.rpms`, built from Debian's packages if it is missing."""
    try:
        engine.require()
    except CitadelleError as error:
        pytest.exit(str(error), returncode=2)
    return image_build.build_standalone(factory.topology().settings, dnf.SOURCES)


@pytest.fixture(scope="session")
def workshop(image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workshop]:
    """The container in which RPMs, keys and repositories are built."""
    found = Workshop(image, tmp_path_factory.getbasetemp())
    yield found
    found.close()


@pytest.fixture(scope="session")
def forge(workshop: Workshop) -> Forge:
    """The RPM builder that all tests share."""
    return Forge(workshop)


@pytest.fixture(scope="session")
def signer(workshop: Workshop) -> Signer:
    """The signing key of the repositories' publisher."""
    return Signer(workshop, "editeur")


@pytest.fixture(scope="session")
def untrusted_signer(workshop: Workshop) -> Signer:
    """A signing key that is not pinned."""
    return Signer(workshop, "inconnu")


@dataclass
class Upstream:
    """Test repositories under one folder, with methods to resolve and download from them."""

    image: str
    folder: Path
    forge: Forge
    signer: Signer
    base: str = ""
    top: dict[str, object] = field(default_factory=dict)
    depots: dict[str, dict[str, object]] = field(default_factory=dict)
    wanted: list[object] = field(default_factory=lambda: ["app"])
    el: str = "9"
    arch: str = "x86_64"

    def __post_init__(self) -> None:
        self.base = self.base or self.folder.as_uri()
        (self.folder / "cle.asc").write_text(self.signer.public)

    def add(self, repository: str, *specs: Spec, signed: bool = True) -> Path:
        """Add RPMs to a repository, with metadata; return its folder."""
        place = self.folder / repository
        place.mkdir(exist_ok=True)
        for spec in specs:
            rpm = self.forge.build(spec, self.signer if signed else None)
            shutil.copyfile(rpm, place / spec.file)
        self.forge.workshop.index(place)
        self.depots.setdefault(repository, {})
        return place

    def request(self) -> Request:
        """Write the YAML files, and return the download request."""
        content = {
            "cles": {"k": {"source": "cle.asc", "empreintes": [self.signer.fingerprint]}},
            "depots": {
                name: {"url": f"{self.base}/{name}", "cle": "k", **options}
                for name, options in self.depots.items()
            },
            **self.top,
        }
        depots, packages = self.folder / "depots.yml", self.folder / "paquets.yml"
        depots.write_text(yaml.safe_dump(content))
        packages.write_text(yaml.safe_dump({"roles": {"test": self.wanted}}))
        return Request(Target(self.el, self.arch, "17"), depots, packages, self.folder / "sortie")

    def resolve(self) -> Resolution:
        """Choose the packages and write the lists."""
        return rpms.run(self.request(), self.image, fetch=False)

    def names(self) -> list[str]:
        """Return the resolved packages as ``name-version.arch``."""
        chosen = self.resolve().packages
        return [f"{p['name']}-{p['evr'][2:].removesuffix('-1')}.{p['arch']}" for p in chosen]

    def download(self) -> Path:
        """Resolve and download the packages, and return the resulting repository."""
        request = self.request()
        rpms.run(request, self.image, fetch=True)
        return request.repository


@pytest.fixture
def upstream(
    image: str, tmp_path: Path, forge: Forge, signer: Signer, monkeypatch: pytest.MonkeyPatch
) -> Upstream:
    """An empty upstream over file://."""
    monkeypatch.setattr(dnf, "CACHE", tmp_path / "cache")
    return Upstream(image, tmp_path, forge, signer)


@pytest.fixture
def mirror(upstream: Upstream) -> Iterator[Mirror]:
    """The same upstream, over HTTP."""
    with Mirror(upstream.folder) as found:
        upstream.base = found.url
        yield found


Flip = Callable[[Path, int], None]


@pytest.fixture
def flip() -> Flip:
    """Change one bit of a file, ``offset`` bytes from its start (negative: from its end)."""

    def change(path: Path, offset: int) -> None:
        content = bytearray(path.read_bytes())
        content[offset] ^= 1
        path.write_bytes(content)

    return change
