"""Build real RPMs and repositories at test time, with the tools of the dnf image."""

from __future__ import annotations

import gzip
import os
import shutil
from dataclasses import dataclass, field
from pathlib import Path

from citadelle.clients import engine

# This script fills in the .repo file as the comment at the top of that file instructs.
HOST = """
cd "$1" && shift
host=$(mktemp -d)
sed "s|@ICI@|$PWD|" ./*.repo > "$host/citadelle.repo"
dnf --installroot="$host" --setopt=reposdir="$host" --setopt=cachedir="$host/cache" \\
    --releasever=8 --setopt=module_platform_id=platform:el8 --setopt=install_weak_deps=False \\
    -y install "$@" >&2
rpm --root="$host" -qa --qf='%{NAME}-%{VERSION}\\n' | grep -v ^gpg-pubkey
"""
EMPTY_INDEX = """\
<?xml version="1.0"?>
<repomd xmlns="http://linux.duke.edu/metadata/repo"></repomd>
"""


@dataclass(frozen=True)
class Spec:
    """An RPM to build: its tags, and the files that it holds."""

    name: str
    version: str = "1.0"
    arch: str = "noarch"
    tags: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    content: str = "x"

    @property
    def file(self) -> str:
        """The name of the RPM file."""
        return f"{self.name}-{self.version}-1.{self.arch}.rpm"

    def text(self, source: Path) -> str:
        """Return the .spec file."""
        files = self.files or (f"/usr/share/{self.name}/data",)
        tags = [f"Name: {self.name}", f"Version: {self.version}", "Release: 1"]
        tags += ["Summary: test", "License: MIT", *self.tags]
        installs = [f"install -D -m 644 {source} %{{buildroot}}{path}" for path in files]
        parts = [*tags, "%description", "test", "%install", *installs, "%files", *files]
        return "\n".join(parts) + "\n"


class Workshop:
    """A container of the dnf image that has no network and mounts one folder of the host."""

    def __init__(self, image: str, folder: Path) -> None:
        self.folder = folder
        argv = ["run", "--detach", "--rm", "--network=none", f"--user={os.getuid()}:{os.getgid()}"]
        argv += [f"--mount=type=bind,source={folder},target={folder}", "--env=HOME=/tmp"]
        self.container = engine.cli.docker(*argv, "--entrypoint=sleep", image, "infinity").strip()

    def run(self, *argv: str | Path) -> str:
        """Run a tool; return its output."""
        return engine.execute(self.container, *map(str, argv))

    def index(self, folder: Path, *options: str) -> None:
        """Write or refresh a repository's metadata."""
        self.run("createrepo_c", "--quiet", *options, folder)

    def install(self, repository: Path, *packages: str) -> list[str]:
        """Install packages from this repository into an empty root, and list what is there."""
        argv = ["exec", "--user=0", self.container, "sh", "-ec", HOST, "sh", str(repository)]
        return sorted(engine.cli.docker(*argv, *packages).split())

    def rewrite(self, folder: Path, changes: dict[str, str]) -> None:
        """Edit the package list and recompute its index, as a hostile mirror would."""
        self.index(folder, "--general-compress-type=gz")
        text = gzip.decompress(next(folder.glob("repodata/*primary.xml.gz")).read_bytes()).decode()
        for old, new in changes.items():
            assert old in text
            text = text.replace(old, new)
        for stale in folder.glob("repodata/*"):
            stale.unlink()
        (folder / "repodata" / "repomd.xml").write_text(EMPTY_INDEX)
        (folder / "primary.xml").write_text(text)
        self.run("modifyrepo_c", "--mdtype=primary", folder / "primary.xml", folder / "repodata")

    def close(self) -> None:
        """Remove the container."""
        engine.cli.docker("rm", "--force", self.container)


class Signer:
    """A GnuPG test key without a passphrase, kept in the tool container."""

    def __init__(self, workshop: Workshop, name: str, *options: str) -> None:
        self.workshop, self.home = workshop, f"/tmp/{name}"  # a path in the container
        workshop.run("mkdir", "--mode=0700", self.home)
        identity = f"{name} <{name}@example.invalid>"
        drawn = ("--quick-generate-key", identity, "rsa2048", "sign", "never")
        self._gpg(*options, "--passphrase=", *drawn)
        listing = self._gpg("--with-colons", "--list-keys").splitlines()
        self.fingerprint = next(line.split(":")[9] for line in listing if line.startswith("fpr"))
        self.public = self._gpg("--armor", "--export")
        self.public_file = workshop.folder / f"{name}.asc"
        self.public_file.write_text(self.public)

    def _gpg(self, *argv: str | Path) -> str:
        return self.workshop.run("gpg", f"--homedir={self.home}", "--batch", "--quiet", *argv)

    def sign(self, rpm: Path, algorithm: str = "sha256") -> None:
        """Sign an RPM in place."""
        defines = (f"_gpg_name {self.fingerprint}", f"_gpg_path {self.home}")
        options = [f"--define={one}" for one in (*defines, f"_gpg_digest_algo {algorithm}")]
        self.workshop.run("rpmsign", *options, "--addsign", rpm)

    def detach(self, path: Path) -> None:
        """Write ``<path>.asc``."""
        self._gpg("--yes", "--armor", "--detach-sign", f"--output={path}.asc", path)

    def clear_sign(self, path: Path, target: Path) -> None:
        """Write a signed copy."""
        self._gpg("--yes", "--clear-sign", f"--output={target}", path)


@dataclass
class Forge:
    """A cache that builds each RPM once and signs it once for each key."""

    workshop: Workshop
    _built: dict[tuple[Spec, str], Path] = field(default_factory=dict)

    def build(self, spec: Spec, signer: Signer | None = None) -> Path:
        """Return the path of the cached RPM. Copy the file before changing it."""
        key = (spec, signer.fingerprint if signer else "")
        if key not in self._built:
            place = self.workshop.folder / "forge" / str(len(self._built))
            place.mkdir(parents=True)
            self._built[key] = place / spec.file
            if signer is None:
                self._compile(spec, place)
            else:
                shutil.copyfile(self.build(spec), place / spec.file)
                signer.sign(place / spec.file)
        return self._built[key]

    def _compile(self, spec: Spec, place: Path) -> None:
        (place / "data").write_text(spec.content)
        text = place / "test.spec"
        text.write_text(spec.text(place / "data"))
        defines = (f"_topdir {place}", f"_rpmdir {place}", "_rpmfilename %{NVRA}.rpm")
        options = [f"--define={one}" for one in defines]
        self.workshop.run("rpmbuild", "-bb", "--quiet", f"--target={spec.arch}", *options, text)
