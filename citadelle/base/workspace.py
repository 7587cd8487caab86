"""Where things lie on the operator's disk: the project's files, and the home of one cluster.

A home holds one cluster's ``.env`` and ``machines.yml``, and its ``build/`` (certificates,
rendered files). The default home is the checkout, or the current folder for the installed package;
``nox -s verify`` uses another one (``CITADELLE_HOME``) when it brings up a cluster of its own, so
that it never touches the user's.
"""

from __future__ import annotations

import os
import tomllib
from dataclasses import dataclass
from pathlib import Path

HOME_VARIABLE = "CITADELLE_HOME"
PACKAGE = Path(__file__).resolve().parents[1]
# A wheel carries the rest of the repository inside the package (pyproject.toml).
INSTALLED = (PACKAGE / "_project").is_dir()
# The project's own files, config/, docker/, scripts/...: only ever read.
ROOT = PACKAGE / "_project" if INSTALLED else PACKAGE.parent
# Where reports, bundles and caches are written; the homes of one checkout share them.
SITE = Path(os.environ.get(HOME_VARIABLE) or ".").resolve() if INSTALLED else ROOT
# Set when the tests may break the cluster of that home: it was made for them.
DISPOSABLE_VARIABLE = "CITADELLE_DISPOSABLE"
# Who started what: a label on every object. CI marks its own (`.ci/run`) to find them again.
ORIGIN_VARIABLE = "CITADELLE_ORIGIN"


@dataclass(frozen=True)
class Home:
    """The files of one cluster, below one directory."""

    path: Path

    @property
    def env_file(self) -> Path:
        """The only place of parameters and secrets."""
        return self.path / ".env"

    @property
    def machines(self) -> Path:
        """The only place of machines and nodes."""
        return self.path / "machines.yml"

    @property
    def databases(self) -> Path:
        """The applications' databases and roles; optional."""
        return self.path / "databases.yml"

    @property
    def build(self) -> Path:
        """Everything generated for this cluster."""
        return self.path / "build"

    @property
    def compose_env(self) -> Path:
        """The values in compose.yaml, beside it, as of the last `up`; no secret in it."""
        return self.build / "compose.env"

    @property
    def applied(self) -> Path:
        """The digest of the files that were last applied from here."""
        return self.build / "applique"

    @property
    def applied_version(self) -> Path:
        """The version of Citadelle that last applied them, for when etcd cannot say."""
        return self.build / "version-appliquee"

    @property
    def replacing(self) -> Path:
        """The next compose.env, while every container is being replaced at once."""
        return self.build / "remplacement"

    @property
    def lock(self) -> Path:
        """Held by the command that changes this cluster or its files."""
        return self.build / "commande.lock"

    @property
    def location(self) -> Path:
        """Where this folder was when the installed command last used it: a copy says so too."""
        return self.build / "dossier"

    @property
    def debian(self) -> Path:
        """When Debian last had nothing newer than which images."""
        return self.build / "debian.json"

    @property
    def image_days(self) -> Path:
        """The day of the packages of each image that ran at the last `up`; only a cache."""
        return self.build / "dates-des-images.json"

    @property
    def packages(self) -> Path:
        """What each image held, by its tag, also of those that are gone."""
        return self.build / "paquets"

    @property
    def takeover(self) -> Path:
        """The journal of a takeover by the remote site, as long as it lasts; no secret in it."""
        return self.build / "secours.json"

    @property
    def signing_key(self) -> Path:
        """What signs the bundles for machines without Internet."""
        return self.build / "airgap" / "citadelle.key"

    @property
    def mirror(self) -> Path:
        """How the second repository of backups is reached: rclone.conf, and the keys it names."""
        return self.build / "copie"

    @property
    def kept_images(self) -> Path:
        """Which images an export or a bundle has, and where it was written."""
        return self.build / "images-gardees.json"

    @property
    def vault(self) -> Path:
        """What the last vault held, by digest; no secret in it."""
        return self.build / "coffre.json"

    @property
    def identity(self) -> Path:
        """What identifies the cluster once its first `server` authority is gone."""
        return self.pki / "identite"

    @property
    def rotation(self) -> Path:
        """The old passwords, while a rotation is under way: .env has the new ones."""
        return self.build / "rotation.env"

    @property
    def upgrade(self) -> Path:
        """A change of PostgreSQL's major version, until it is kept or undone."""
        return self.build / "version.json"

    @property
    def pki(self) -> Path:
        """One directory per plane, below which authorities and certificates lie."""
        return self.build / "pki"


def home() -> Home:
    """Return the home named by ``CITADELLE_HOME``, else the checkout or the current folder."""
    return Home(Path(os.environ.get(HOME_VARIABLE) or SITE).resolve())


def version(root: Path = ROOT) -> str:
    """Return the project's version."""
    project = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    return str(project["version"])


def origin() -> str:
    """Return who starts things: ``operateur``, or what ``CITADELLE_ORIGIN`` says."""
    return os.environ.get(ORIGIN_VARIABLE) or "operateur"
