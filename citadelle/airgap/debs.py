"""Download the Debian packages that the target host needs: Docker Engine, Compose and Python.

apt resolves, downloads and verifies them with a private state directory, so this machine's state
is neither read nor changed. That state lists no installed package, so the result includes every
dependency and installs on any host of the suite.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from citadelle.airgap.disk_space import explain_write_errors
from citadelle.base import memory_file, urls
from citadelle.base.errors import CitadelleError
from citadelle.base.files import digest
from citadelle.base.progress import Steps
from citadelle.base.workspace import SITE
from citadelle.deploy.images import debian
from citadelle.model.settings import Settings

CACHE = SITE / "build" / "airgap" / "cache" / "debian"
# The packages that ./bootstrap and `scripts/install_local_tools.sh --engine` install, by suite.
_COMMON = ("docker.io", "iptables", "ca-certificates", "mmdebstrap", "apparmor")
_BESIDE_PODMAN = ("aardvark-dns", "catatonit", "nftables")
_PYTHON = ("python3", "python3-venv")
WANTED = {
    "bookworm": (*_COMMON, *_PYTHON),
    "trixie": (*_COMMON, *_PYTHON, "docker-cli", "docker-compose", *_BESIDE_PODMAN),
}
# Debian 12 has no Compose v2, so that script unpacks Debian 13's, a single static binary. It is
# kept out of the apt index, because Debian 12 cannot satisfy its declared dependencies.
COMPOSE = ("trixie", "docker-compose")
COMPOSE_FOLDER = "bookworm/compose"
_EMPTY = "rien"
# Long enough to download 100 MB over a slow link.
_SECONDS = 1800
_ERROR_LINES = 6
_ALTERED = re.compile("Hash Sum mismatch|File has unexpected size")


@dataclass(frozen=True)
class Package:
    """A package's stanza in the signed index, and the name of its file in apt's cache."""

    stanza: str
    cached: str

    def field(self, name: str) -> str:
        """Return a field of the stanza.

        Raises:
            CitadelleError: the field is missing, so the file cannot be verified.
        """
        found = re.search(rf"^{name}: (.+)$", self.stanza, re.MULTILINE)
        if found is None:
            raise CitadelleError(f"{self.cached} : le dépôt Debian n'en donne pas « {name} ».")
        return found.group(1)

    @property
    def file(self) -> str:
        """Return the file name used by mirrors, which has no epoch and needs no URL quoting."""
        return Path(self.field("Filename")).name

    def matches_file(self, path: Path) -> bool:
        """Tell whether a file exists and has this package's SHA-256."""
        return path.is_file() and digest(path, "sha256") == self.field("SHA256")

    def index_stanza(self) -> str:
        """Return the stanza for a flat repository, whose index is next to the files."""
        return re.sub(r"^Filename: .+$", f"Filename: ./{self.file}", self.stanza, flags=re.M)


@dataclass(frozen=True)
class Apt:
    """A runner of apt commands for one suite, with a private state directory."""

    suite: str
    folder: Path

    def prepare(self, settings: Settings) -> None:
        """Create the state directory and update the indexes that have changed.

        Raises:
            CitadelleError: apt is missing, or the mirror is unreachable or has a bad signature.
        """
        with explain_write_errors(self.folder):
            for name in ("lists/partial", "archives/partial", f"{_EMPTY}/partial"):
                place = self.folder / name
                place.mkdir(parents=True, exist_ok=True)
                # apt downloads as the _apt user, which needs write access.
                with suppress(LookupError, PermissionError):
                    shutil.chown(place, "_apt")
            (self.folder / "status").write_text("")
            lines = debian.sources(settings, self.suite, f"signed-by={debian.KEYRING}")
            _write_sources(self.folder / "sources.list", "\n".join(lines) + "\n")
        self.run("apt-get", "update", "--error-on=any")

    def packages(self, *names: str) -> list[Package]:
        """Return these packages and all their dependencies, sorted by name."""
        # --print-uris omits files that are already cached, so give apt an empty cache.
        empty_cache = f"--option=Dir::Cache::archives={self.folder / _EMPTY}"
        uris = self.run("apt-get", empty_cache, "install", "--print-uris", "--yes", *names)
        files = [line.split()[1] for line in uris.splitlines() if line.startswith("'")]
        return self._describe(files)

    def single_package(self, name: str) -> Package:
        """Return one package without its dependencies."""
        uri = self.run("apt-get", "download", "--print-uris", name)
        return self._describe([uri.split()[1]])[0]

    def _describe(self, files: Sequence[str]) -> list[Package]:
        by_name = {_version_spec(file): file for file in files}
        stanzas = self.run("apt-cache", "show", *by_name).strip().split("\n\n")
        found = {}
        for stanza in stanzas:
            package = Package(stanza, "")
            wanted = f"{package.field('Package')}={package.field('Version')}"
            found[wanted] = Package(stanza, by_name[wanted])
        return [found[wanted] for wanted in sorted(by_name)]

    def fetch(self, found: Sequence[Package], *argv: str) -> None:
        """Download the packages that are missing or corrupt, then check every digest.

        Raises:
            CitadelleError: the mirror is unreachable, or a file does not match the index.
        """
        archives = self.folder / "archives"
        missing = [one for one in found if not one.matches_file(archives / one.cached)]
        for one in missing:
            (archives / one.cached).unlink(missing_ok=True)
        if missing:
            self.run("apt-get", "--yes", *argv, cwd=archives)
        for one in found:
            if not one.matches_file(archives / one.cached):
                raise CitadelleError(
                    f"{one.cached} : différent de ce que le dépôt signé annonce ; relancez, ou "
                    "changez de miroir (DEBIAN_MIRROR dans .env)."
                )

    def run(self, tool: str, *argv: str, cwd: Path | None = None) -> str:
        """Run an apt command in the C locale on the private state, and return its output.

        Raises:
            CitadelleError: the command is missing, fails or times out.
        """
        command = shutil.which(tool)
        if command is None:
            raise CitadelleError(
                f"{tool} introuvable : la part « debian » se prépare sur Debian ou Ubuntu ; "
                "laissez-la de côté avec --only."
            )
        try:
            result = subprocess.run(
                [command, "-qq", *self._options(), *argv],
                cwd=cwd,
                env={**os.environ, "LC_ALL": "C"},
                capture_output=True,
                text=True,
                timeout=_SECONDS,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise CitadelleError(
                f"{tool} n'a pas fini en {_SECONDS} s : relancez, ce qui est là est gardé."
            ) from None
        if result.returncode:
            raise _failed(tool, urls.without_credentials(result.stderr))
        return result.stdout

    def _options(self) -> Iterator[str]:
        options = {
            "Dir::Etc::sourcelist": self.folder / "sources.list",
            "Dir::Etc::sourceparts": "-",
            "Dir::Etc::preferences": "-",
            "Dir::Etc::preferencesparts": "-",
            "Dir::State::lists": self.folder / "lists",
            "Dir::State::status": self.folder / "status",
            "Dir::Cache": self.folder,
            "Dir::Cache::archives": self.folder / "archives",
            "APT::Install-Recommends": "false",
        }
        for name, value in options.items():
            yield f"--option={name}={value}"


def _write_sources(path: Path, text: str) -> None:
    """Write sources.list; with a password, it is a link to memory that lasts as this process."""
    path.unlink(missing_ok=True)
    if "@" in text:
        memory = memory_file.create("sources.list")
        os.write(memory, text.encode())
        path.symlink_to(f"/proc/{os.getpid()}/fd/{memory}")
    else:
        path.write_text(text)


def gather(folder: Path, settings: Settings, steps: Steps) -> None:
    """Write the packages of each suite, with their index, under a folder.

    Raises:
        CitadelleError: apt is missing, the mirror is unreachable, or the disk is full.
    """
    states = {suite: Apt(suite, CACHE / suite) for suite in WANTED}
    for suite, apt in states.items():
        with steps.step(f"Paquets Debian, {suite}"):
            apt.prepare(settings)
            found = apt.packages(*WANTED[suite])
            apt.fetch(found, "install", "--download-only", *WANTED[suite])
            _prune_cache(apt, found)
            _copy_packages(apt, found, folder / suite)
            index = "\n\n".join(one.index_stanza() for one in found) + "\n"
            with explain_write_errors(folder):
                (folder / suite / "Packages").write_text(index, encoding="utf-8")
    suite, name = COMPOSE
    with steps.step("Compose v2 de Debian 13 pour Debian 12"):
        _copy_packages(states[suite], [states[suite].single_package(name)], folder / COMPOSE_FOLDER)


def _copy_packages(apt: Apt, found: Sequence[Package], target: Path) -> None:
    with explain_write_errors(target):
        target.mkdir(parents=True)
        for one in found:
            shutil.copyfile(apt.folder / "archives" / one.cached, target / one.file)


def _prune_cache(apt: Apt, found: Sequence[Package]) -> None:
    """Remove the cached packages that are no longer selected."""
    kept = {one.cached for one in found}
    for path in (apt.folder / "archives").glob("*.deb"):
        if path.name not in kept:
            path.unlink()


def _version_spec(file: str) -> str:
    """Convert apt's file name, ``name_version_arch.deb``, to ``name=version``."""
    name, version, _ = file.split("_")
    return f"{name}={unquote(version)}"


def _failed(tool: str, stderr: str) -> CitadelleError:
    lines = [line for line in stderr.strip().splitlines() if not line.startswith("W:")]
    # apt gives this reason before a dozen lines of hashes.
    altered = next(filter(_ALTERED.search, lines), None)
    if altered:
        return CitadelleError(
            f"{tool} refuse un fichier du miroir, qui n'est pas celui de l'index signé. Le miroir "
            "est en cours de mise à jour, ou altéré : relancez plus tard, ou changez DEBIAN_MIRROR "
            f"dans .env.\n{altered}"
        )
    tail = "\n".join(lines[-_ERROR_LINES:])
    return CitadelleError(
        f"{tool} a échoué (miroir joignable ? DEBIAN_MIRROR dans .env). Relancez : ce qui est là "
        f"est gardé.\n{tail}"
    )
