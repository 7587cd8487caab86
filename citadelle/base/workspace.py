"""Locate the project's files, and the home directory of one cluster, on the operator's disk.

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
# The project's own files (config/, docker/, scripts/...) are here; they are never written.
ROOT = PACKAGE / "_project" if INSTALLED else PACKAGE.parent
# The unit tests set this, so that they never use the checkout, which holds the operator's files.
SITE_VARIABLE = "CITADELLE_TEST_SITE"
# Reports, bundles and caches are written here; all the homes of one checkout share it.
if INSTALLED:
    SITE = Path(os.environ.get(HOME_VARIABLE) or ".").resolve()
else:
    SITE = Path(os.environ.get(SITE_VARIABLE) or ROOT)
# This is set when the home's cluster was created for the tests, which may then break it.
DISPOSABLE_VARIABLE = "CITADELLE_DISPOSABLE"
# This labels every engine object with its creator. CI (`.ci/run`) finds its own objects by it.
ORIGIN_VARIABLE = "CITADELLE_ORIGIN"
# The vault and git keep these files of a home, for PGDG_KEY. Any other .asc may be a private key.
PGDG_KEYS = "pgdg*.asc"


@dataclass(frozen=True)
class Home:
    """The files of one cluster, below one directory."""

    path: Path

    @property
    def env_file(self) -> Path:
        """The file that holds all settings and secrets."""
        return self.path / ".env"

    @property
    def keyring(self) -> Path:
        """The operators and the key of the secrets; it exists only if these are encrypted."""
        return self.path / "trousseau.txt"

    @property
    def machines(self) -> Path:
        """The inventory of machines and nodes."""
        return self.path / "machines.yml"

    @property
    def databases(self) -> Path:
        """The optional file that declares the applications' databases and roles."""
        return self.path / "databases.yml"

    @property
    def build(self) -> Path:
        """The directory of everything generated for this cluster."""
        return self.path / "build"

    @property
    def compose_env(self) -> Path:
        """The variables of compose.yaml as of the last `up`; it holds no secret."""
        return self.build / "compose.env"

    @property
    def applied(self) -> Path:
        """The digest of the files that were last applied from here; `destroy` removes it."""
        return self.build / "applique"

    @property
    def first_start(self) -> Path:
        """An empty file that exists while the first `up` has not created the data yet."""
        return self.build / "premier-demarrage"

    @property
    def applied_here(self) -> Path:
        """A copy of `applied` that git does not share: they differ after a pull."""
        return self.build / "applique-ici"

    @property
    def applied_version(self) -> Path:
        """The version of Citadelle that last applied them, used when etcd is unavailable."""
        return self.build / "version-appliquee"

    @property
    def replacing(self) -> Path:
        """The next compose.env, while every container is being replaced at once."""
        return self.build / "remplacement"

    @property
    def former_rules(self) -> Path:
        """The access rules that absent nodes still have, until a primary knows whom they refuse."""
        return self.build / "anciennes-regles.json"

    @property
    def former_formats(self) -> Path:
        """The directory of the files that each conversion replaced; they hold secrets."""
        return self.build / "anciens-formats"

    @property
    def conversion(self) -> Path:
        """The changes of the last conversion, until `up` applies them; it holds no secret."""
        return self.build / "conversion.json"

    @property
    def lock(self) -> Path:
        """The file locked by any command that changes or applies the declarations."""
        return self.build / "commande.lock"

    @property
    def command_logs(self) -> Path:
        """The directory of the logs of the latest commands that changed something."""
        return self.build / "commandes"

    @property
    def location(self) -> Path:
        """The home's path when the installed command last used it; this reveals a copied home."""
        return self.build / "dossier"

    @property
    def debian(self) -> Path:
        """The record of when Debian last had no update for the images, and for which ones."""
        return self.build / "debian.json"

    @property
    def image_days(self) -> Path:
        """A cache of the package date of each image that ran at the last `up`."""
        return self.build / "dates-des-images.json"

    @property
    def packages(self) -> Path:
        """The directory of each image's package list, by tag; it outlives the images."""
        return self.build / "paquets"

    @property
    def takeover(self) -> Path:
        """The state of a takeover by the remote site, while it lasts; it holds no secret."""
        return self.build / "secours.json"

    @property
    def signing_key(self) -> Path:
        """The private key that signs air-gap bundles."""
        return self.build / "airgap" / "citadelle.key"

    @property
    def mirror(self) -> Path:
        """The directory of rclone.conf and its keys, which reach the second backup repository."""
        return self.build / "copie"

    @property
    def secret_settings(self) -> Path:
        """The directory of the settings that databases.yml names as secrets."""
        return self.build / "reglages"

    @property
    def kept_images(self) -> Path:
        """The record of the images in an export or a bundle, and of where it was written."""
        return self.build / "images-gardees.json"

    @property
    def vault(self) -> Path:
        """The digests of what the last exported vault held; it holds no secret."""
        return self.build / "coffre.json"

    @property
    def identity(self) -> Path:
        """The cluster's fingerprint, saved when its first `server` CA is replaced."""
        return self.pki / "identite"

    @property
    def rotation(self) -> Path:
        """The old passwords, while a rotation is under way: .env has the new ones."""
        return self.build / "rotation.env"

    @property
    def departure(self) -> Path:
        """The progress of `rotate --departure`, while it is under way; it holds no secret."""
        return self.build / "depart.json"

    @property
    def upgrade(self) -> Path:
        """The state of a major upgrade of PostgreSQL, until it is confirmed or rolled back."""
        return self.build / "version.json"

    @property
    def pki(self) -> Path:
        """The directory of CAs and certificates, with one subdirectory per plane."""
        return self.build / "pki"


def home() -> Home:
    """Return the home named by ``CITADELLE_HOME``, else the checkout or the current folder."""
    return Home(Path(os.environ.get(HOME_VARIABLE) or SITE).resolve())


def version(root: Path = ROOT) -> str:
    """Return the project's version."""
    project = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    return str(project["version"])


def origin() -> str:
    """Return the creator label of engine objects: ``CITADELLE_ORIGIN``, else ``operateur``."""
    return os.environ.get(ORIGIN_VARIABLE) or "operateur"
