"""Archive the project's source for a bundle: the git commit, or the installed package's files."""

from __future__ import annotations

import csv
import hashlib
import io
import subprocess
import tarfile
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path

from citadelle.base import files, release, workspace
from citadelle.base.commit import DIRTY, STAMP
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import INSTALLED, PACKAGE, ROOT

ARCHIVE = "citadelle.tar"
TOOLS = ("airgap-verify", "airgap-install")
_SECONDS = 300

REINSTALL = "réinstallez le paquet (pip install --force-reinstall), puis relancez"


def version() -> str:
    """Return the project's version."""
    return workspace.version(ROOT)


def commit() -> str:
    """Return the exported commit, or a digest of a package that was not built from a clean one.

    Raises:
        CitadelleError: this is not a git repository, or it has uncommitted changes.
    """
    if INSTALLED:
        digest, built = (
            hashlib.sha256(installed_archive()).hexdigest(),
            release.current().commit,
        )
        return built if built and not built.endswith(DIRTY) else f"sha256:{digest}"
    found = _git("rev-parse", "HEAD").strip()
    if changed := _git("status", "--porcelain").splitlines():
        names = ", ".join(line[3:] for line in changed[:3])
        raise CitadelleError(
            f"{len(changed)} fichiers ne sont pas dans le commit exporté ({names}…) : faites-en un "
            "commit ou mettez-les de côté (git stash --include-untracked), puis relancez."
        )
    return found


def commit_date() -> datetime:
    """Return the date of the commit, or that of the installation for an installed package."""
    if INSTALLED:
        return datetime.fromtimestamp(int((ROOT / "pyproject.toml").stat().st_mtime), UTC)
    return datetime.fromtimestamp(int(_git("log", "-1", "--format=%ct")), UTC)


def tools() -> list[Path]:
    """Return the paths of the scripts that verify and install a bundle.

    Raises:
        CitadelleError: one of them is missing.
    """
    found = [ROOT / "scripts" / name for name in TOOLS]
    if missing := [path for path in found if not path.is_file()]:
        names = ", ".join(path.relative_to(ROOT).as_posix() for path in missing)
        raise CitadelleError(
            f"Absent du dépôt : {names}. Sans eux, l'autre côté ne peut rien vérifier ; "
            "reprenez un dépôt complet."
        )
    return found


def archive(folder: Path) -> None:
    """Write the source as a tar file; the same commit gives the same bytes."""
    folder.mkdir(parents=True)
    if INSTALLED:
        (folder / ARCHIVE).write_bytes(installed_archive())
        return
    # Override tar.umask, so that the operator's git configuration does not change the archive.
    _git("-c", "tar.umask=0022", "archive", "--format=tar", f"--output={folder / ARCHIVE}", "HEAD")


def _git(*argv: str) -> str:
    try:
        result = subprocess.run(
            ["git", "-C", str(ROOT), *argv],
            capture_output=True,
            text=True,
            timeout=_SECONDS,
            check=False,
        )
    except FileNotFoundError:
        raise CitadelleError("git introuvable : installez-le, puis relancez.") from None
    if result.returncode:
        raise CitadelleError(
            f"git {argv[0]} a échoué ; l'export se fait depuis un dépôt git : "
            f"{result.stderr.strip()[-300:]}"
        )
    return result.stdout


def installed_archive() -> bytes:
    """Return a reproducible tar file of the installed package, in the layout of a checkout.

    Raises:
        CitadelleError: a file has changed since it was installed.
    """
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as tar:
        for name, data, mode in sorted(_installed_files()):
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(data), mode
            tar.addfile(member, io.BytesIO(data))
    return content.getvalue()


def _installed_files() -> Iterator[tuple[str, bytes, int]]:
    for path, algorithm, recorded in _record_entries():
        data = path.read_bytes() if path.is_file() else None
        if data is None or _record_digest(algorithm, data) != recorded:
            raise CitadelleError(f"{path} a changé depuis l'installation : {REINSTALL}.")
        top = ROOT if path.is_relative_to(ROOT) else PACKAGE.parent
        if path.name != STAMP:  # not a source file; the manifest records the commit
            yield path.relative_to(top).as_posix(), data, files.mode(path)


def _record_entries() -> Iterator[tuple[Path, str, str]]:
    """Yield the path, hash algorithm and digest of each file in RECORD, except bytecode.

    ``Distribution.files`` is not used because, since Python 3.12, it omits missing files.
    """
    found = metadata.distributions(name=PACKAGE.name, path=[str(PACKAGE.parent)])
    record = next((one.read_text("RECORD") for one in found), None)
    if not record:
        raise CitadelleError(f"{PACKAGE} : pas de liste des fichiers installés ; {REINSTALL}.")
    for name, digest, _ in csv.reader(record.splitlines()):
        if name.startswith(f"{PACKAGE.name}/") and not name.endswith(".pyc"):
            algorithm, _, value = digest.partition("=")
            yield PACKAGE.parent / name, algorithm, value


def _record_digest(algorithm: str, data: bytes) -> str:
    return urlsafe_b64encode(hashlib.new(algorithm, data).digest()).decode().rstrip("=")
