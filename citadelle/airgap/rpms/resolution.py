"""Resolve the requested RPMs, and write their lists and the repository file."""

from __future__ import annotations

import json
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from citadelle.airgap import disk_space
from citadelle.airgap.rpms import config, dnf
from citadelle.airgap.rpms.config import Repository, RepositorySet, Target
from citadelle.base.numbers import decimal
from citadelle.base.progress import console, table, warn
from citadelle.base.workspace import SITE

FOLDER = SITE / "dist" / "rpms"
_HERE = "@ICI@"


@dataclass(frozen=True)
class Request:
    """The target platform, the two configuration files and the output folder."""

    target: Target
    depots: Path = config.REPOSITORIES_FILE
    packages: Path = config.PACKAGES_FILE
    folder: Path = FOLDER

    @property
    def urls(self) -> Path:
        """The file of package URLs, one per line, for ``wget --input-file``."""
        return self.folder / f"urls-{self.target.name}.txt"

    @property
    def listing(self) -> Path:
        """The JSON file that adds versions, sizes, digests, repositories and keys to the URLs."""
        return self.folder / f"urls-{self.target.name}.json"

    @property
    def repository(self) -> Path:
        """The offline repository, where ``--download`` puts the packages and their metadata."""
        return self.folder / self.target.name


@dataclass(frozen=True)
class Resolution:
    """The packages that dnf selected; ``absent`` lists optional ones that no repository has."""

    packages: list[dict[str, Any]]
    absent: list[str]


def parse_request(el: str, arch: str, pg: str, depots: str = "", to: str = "") -> Request:
    """Build a request from the command's options; an empty path takes its default.

    Raises:
        CitadelleError: the release, architecture or PostgreSQL version is unknown.
    """
    return Request(
        Target(el, arch, pg),
        depots=Path(depots).expanduser().resolve() if depots else config.REPOSITORIES_FILE,
        folder=Path(to).expanduser().resolve() if to else FOLDER,
    )


def run(request: Request, image: str, *, fetch: bool) -> Resolution:
    """Resolve the packages, write their lists and, with ``fetch``, build the offline repository.

    Raises:
        CitadelleError: the configuration is invalid, dnf fails, or a file cannot be written.
    """
    depots = config.load_repositories(request.depots, request.target)
    needs = config.load_packages(request.packages, request.target)
    _warn_clear_text(depots)
    with disk_space.explain_disk_full(request.repository):
        if fetch:
            request.repository.mkdir(parents=True, exist_ok=True)
        folder = request.repository if fetch else None
        found = Resolution(**dnf.run(image, request.target, depots, needs, folder))
        _write_lists(request, depots, found)
        if fetch:
            name = f"citadelle-{request.target.name}.repo"
            text = _repo_file(request.target, depots, found, name)
            (request.repository / name).write_text(text, encoding="utf-8")
    return found


def _warn_clear_text(depots: RepositorySet) -> None:
    for one in depots.repositories:
        if one.url.startswith("http:"):
            warn(
                f"Dépôt {one.name} en http:// : les signatures prouvent l'origine des "
                "paquets, mais un intermédiaire peut en servir d'anciens."
            )


def _write_lists(request: Request, depots: RepositorySet, found: Resolution) -> None:
    keys = {one.name: _trusted_fingerprints(one) for one in depots.repositories}
    content = {
        "el": request.target.el,
        "arch": request.target.arch,
        "postgresql": request.target.pg,
        "absent": found.absent,
        "packages": [one | {"key": keys[one["repository"]]} for one in found.packages],
    }
    text = json.dumps(content, ensure_ascii=False, indent=1) + "\n"
    request.folder.mkdir(parents=True, exist_ok=True)
    request.urls.write_text("".join(f"{one['url']}\n" for one in found.packages), encoding="utf-8")
    request.listing.write_text(text, encoding="utf-8")


def _trusted_fingerprints(repository: Repository) -> list[str]:
    """Return the fingerprints that may have signed a repository's packages."""
    key = repository.key if repository.gpgcheck else None
    return list(key.fingerprints) if key is not None else []


def _repo_file(target: Target, depots: RepositorySet, found: Resolution, name: str) -> str:
    """Return the .repo file, with a placeholder for the folder's path on the target host."""
    used = {one["repository"] for one in found.packages}
    unsigned = [one.name for one in depots.repositories if one.name in used and not one.gpgcheck]
    keys = "\n       ".join(f"file://{_HERE}/cles/RPM-GPG-KEY-{k.name}" for k in depots.signers())
    reason = (
        f"# Sans contrôle des signatures : {', '.join(unsigned)} (gpgcheck: false dans depots.yml)."
        if unsigned
        else "# Chaque paquet est contrôlé avec les clés de ses éditeurs, jointes dans cles/."
    )
    return f"""\
# Dépôt hors ligne de Citadelle pour {target.name}, PostgreSQL {target.pg}.
# Sur la machine sans réseau, depuis ce dossier, en root :
#   sed "s|{_HERE}|$PWD|" {name} > /etc/yum.repos.d/citadelle.repo
#   dnf --disablerepo='*' --enablerepo=citadelle install PAQUETS…
# docs/airgap.md nomme ceux du poste d'exploitation et des serveurs.
[citadelle]
name=Citadelle {target.name}
baseurl=file://{_HERE}
enabled=1
{reason}
gpgcheck={int(not unsigned)}
gpgkey={keys}
"""


def report(request: Request, found: Resolution) -> None:
    """Print the number and size of the packages by repository, and the output paths."""
    grid = table("Paquets", "Dépôt", "Paquets", "Mo", numbers=("Paquets", "Mo"))
    sizes: Counter[str] = Counter()
    for one in found.packages:
        sizes[one["repository"]] += one["size"]
    counts = Counter(one["repository"] for one in found.packages)
    for name, count in sorted(counts.items()):
        grid.add_row(name, str(count), decimal(sizes[name] / 1e6))
    grid.add_row("total", str(counts.total()), decimal(sizes.total() / 1e6))
    console.print(grid)
    for package in found.absent:
        warn(f"{package} (facultatif) : dans aucun dépôt.")
    console.print(f"Adresses : {request.urls}")
    if (request.repository / "repodata").is_dir():
        console.print(f"Dépôt hors ligne : {request.repository} (mode d'emploi dans le .repo)")
