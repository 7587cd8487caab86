"""List the packages and PostgreSQL libraries of an image, and ask Debian for their updates."""

from __future__ import annotations

import base64
import io
import re
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import astuple, dataclass
from pathlib import Path, PurePosixPath

from packaging.version import Version

from citadelle.base import files, shell
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined, Tmpfs
from citadelle.deploy import images
from citadelle.deploy.images import indexes
from citadelle.deploy.images.indexes import NOBODY, Index

# The kind of a library from Debian testing that a single program loads
# (docker/apt/install-from-testing). The image may also have Debian 13's package of that name.
PRIVATE = "deb-testing"
_READ = shell.load(__file__, "list_packages.sh")
# This pin priority identifies a security fix, and prefers it to a later point release.
_SECURITY = 991
_PRIVATE_SUFFIX, _PRIVATE_HEADING = f"/{indexes.TESTING}", "Private libraries"
_CANDIDATES = shell.load(
    __file__,
    "package_candidates.sh",
    private=PRIVATE,
    testing=indexes.TESTING,
    security_priority=_SECURITY,
    private_heading=_PRIVATE_HEADING,
)
_ASK = indexes.APT + _CANDIDATES + indexes.PRINT
_POLICY = re.compile(r"^(\S+):\n  Installed: (\S+)\n  Candidate: (\S+)\n((?: .*\n)*)", re.MULTILINE)
_MIRROR_SECONDS = 300
# The number of images that are read in parallel: enough for two cores.
AT_ONCE = 3

# A database loads the library of its own extension version, but Debian ships only the latest.
TIMESCALEDB = re.compile(r"(/usr/lib/postgresql/\d+/lib)/timescaledb-(\d+(?:\.\d+)+)\.so")


@dataclass(frozen=True, order=True)
class Package:
    """An installed package; ``kind`` is ``deb``, ``pypi`` or `PRIVATE`."""

    kind: str
    name: str
    version: str
    architecture: str = ""
    source: str = ""
    source_version: str = ""

    @property
    def from_apt(self) -> bool:
        """Whether it is a Debian package, and not a Python project."""
        return self.kind != "pypi"

    @property
    def label(self) -> str:
        """Its name, in a form that tells a private library from the system's."""
        return self.name + _PRIVATE_SUFFIX if self.kind == PRIVATE else self.name

    @property
    def from_pgdg(self) -> bool:
        """Whether PGDG built it, as in ``17.6-1.pgdg13+1``."""
        return ".pgdg" in self.version


@dataclass(frozen=True, order=True)
class Update:
    """An available update; ``security`` says whether it is a security fix, or None if unknown."""

    name: str
    installed: str
    available: str
    security: bool | None


@dataclass(frozen=True)
class Offer:
    """The updates that the repositories offer, and the indexes that say so."""

    updates: frozenset[Update] = frozenset()
    indexes: tuple[Index, ...] = ()


def installed(image: str) -> list[Package]:
    """Return the packages of an image, read in a container without a network."""
    output = Confined(image, user=NOBODY).run("sh", "-c", _READ)
    return sorted({_package(*line.split("\t")) for line in output.splitlines()})


def installed_in(images: Iterable[str]) -> dict[str, list[Package]]:
    """Return the packages of each of several images."""
    names = sorted(images)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        return dict(zip(names, pool.map(installed, names), strict=True))


def record(path: Path, images: Mapping[str, str]) -> None:
    """Write each image's packages to a TSV file, which outlives the images."""
    rows: list[tuple[str, ...]] = [
        ("image", "sorte", "nom", "version", "architecture", "source", "version source")
    ]
    found = installed_in(images.values())
    for stage, image in images.items():
        rows.append((stage, "image", image, engine.images.get(image).id, "", "", ""))
        rows += [(stage, *astuple(package)) for package in found[image]]
    files.replace(path, "".join("\t".join(row) + "\n" for row in rows).encode())


def recorded(path: Path) -> list[Package]:
    """Return the Debian packages that `record` wrote."""
    rows = (line.split("\t")[1:] for line in path.read_text(encoding="utf-8").splitlines())
    return [Package(*row) for row in rows if row[:1] == ["deb"]]


def _package(kind: str, name: str, *about: str) -> Package:
    if kind == "pypi":
        name, _, version = name.removesuffix(".dist-info").rpartition("-")
        return Package(kind, name, version)
    return Package(kind, name, *about)


def find_updates(judge: str, held: Iterable[Package]) -> Offer:
    """Ask for updates to packages, using the apt sources of the image ``judge``.

    Raises:
        CitadelleError: when a mirror does not answer, since nothing can be concluded then.
    """
    container = Confined(judge, "bridge", NOBODY, mounts=[Tmpfs()], downloads=True)
    try:
        output = container.run("sh", "-c", _ASK, stdin=_status_files(held), seconds=_MIRROR_SECONDS)
    except CitadelleError as error:
        raise CitadelleError(
            "Les dépôts n'ont pas répondu : rien ne dit si les images sont à jour. Sans "
            f"Internet, installez un bundle plus récent (docs/airgap.md).\n{error}"
        ) from None
    system, _, private = output.partition(_PRIVATE_HEADING)
    updates = frozenset(
        Update(name + suffix, old, new, _is_security_fix(new, versions))
        for text, suffix in ((system, ""), (private, _PRIVATE_SUFFIX))
        for name, old, new, versions in _POLICY.findall(text)
        if new != old
    )
    return Offer(updates, tuple(indexes.parse(output)))


def _is_security_fix(version: str, table: str) -> bool:
    """Tell whether a security archive has this version, from the table of `apt-cache policy`."""
    in_testing = rf" {re.escape(version)} \d+\n( {{7}}.*\n)* {{7}}.* {indexes.TESTING}-security/"
    return f" {version} {_SECURITY}\n" in table or bool(re.search(in_testing, table))


def _status_files(held: Iterable[Package]) -> bytes:
    """Return a tar of dpkg status files, in one folder for each kind of package."""
    buffer = io.BytesIO()
    distinct = sorted({*held})
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for kind in ("deb", PRIVATE):
            of_kind = [package for package in distinct if package.kind == kind]
            for number, text in enumerate(_statuses(of_kind)):
                info = tarfile.TarInfo(f"{kind}/{number}")
                info.size = len(text)
                archive.addfile(info, io.BytesIO(text))
    return buffer.getvalue()


def _statuses(held: Iterable[Package]) -> Iterator[bytes]:
    """Yield as many dpkg status files as needed to list each version of a package.

    Dependencies are left out, because the images need not be consistent with each other.
    """
    versions: dict[str, list[Package]] = {}
    for package in held:
        versions.setdefault(package.name, []).append(package)
    for number in range(max(map(len, versions.values()), default=0)):
        chosen = (found[min(number, len(found) - 1)] for found in versions.values())
        yield "\n".join(map(_paragraph, chosen)).encode()


def _paragraph(package: Package) -> str:
    return (
        f"Package: {package.name}\nStatus: install ok installed\n"
        f"Version: {package.version}\nArchitecture: {package.architecture}\n"
    )


def _paths(image: str) -> list[str]:
    return Confined(image).run("find", "/usr/lib/postgresql", "-name", "*.so").splitlines()


def library_names(image: str, major: str) -> set[str]:
    """Return an image's libraries for one major version, without folder or suffix."""
    folder = PurePosixPath(f"/usr/lib/postgresql/{major}/lib")
    return {path.stem for path in map(PurePosixPath, _paths(image)) if path.parent == folder}


def _timescaledb(image: str) -> dict[str, tuple[str, Version]]:
    """Return the folder and the version of each TimescaleDB library, by path."""
    found = filter(None, map(TIMESCALEDB.fullmatch, _paths(image)))
    return {one[0]: (one[1], Version(one[2])) for one in found}


def keep_timescaledb(image: str, others: Iterable[str]) -> list[str]:
    """Add to an image the older TimescaleDB libraries of other images; return their names."""
    own = _timescaledb(image)
    latest = dict(sorted(own.values()))
    sources = {
        path: other
        for other in others
        for path, (folder, version) in _timescaledb(other).items()
        if path not in own and version < latest.get(folder, version)
    }
    if sources:
        with tempfile.TemporaryDirectory() as scratch:
            lines = [f"FROM {image}"]
            for number, (path, other) in enumerate(sources.items()):
                file = Path(scratch, str(number))
                file.write_bytes(base64.b64decode(Confined(other).run("base64", path)))
                file.chmod(0o644)
                lines.append(f"COPY {number} {path}")
            Path(scratch, "Dockerfile").write_text("\n".join(lines), encoding="utf-8")
            labels = {images.EXTENDED_LABEL: images.bundle_origin(image) or ""}
            engine.images.build(Path(scratch), image, labels=labels)
    return [PurePosixPath(path).name for path in sources]
