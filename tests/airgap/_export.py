"""A small Git project with its own signing key, which tests export like the real project."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass, replace
from pathlib import Path

from citadelle.airgap import export, minisign
from citadelle.airgap.export import Bundle, Request
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from tests.unit import factory

FILES = {
    "pyproject.toml": '[project]\nname = "citadelle"\nversion = "9.9.9"\n',
    "LICENSE": "Texte de la licence\n",
    "scripts/airgap-verify": "#!/bin/sh\nexit 0\n",
    "scripts/airgap-install": "#!/bin/sh\nexit 0\n",
}


@dataclass(frozen=True)
class Project:
    """A folder with a checkout, an operator's home, a signing key and the exported bundles."""

    folder: Path

    @property
    def checkout(self) -> Path:
        """The git checkout that is exported."""
        return self.folder / "depot"

    @property
    def request(self) -> Request:
        """A request to export only the repository, which needs neither Docker nor a network."""
        cluster = factory.cluster(Home(self.folder / "home"))
        key = self.folder / "cle" / "citadelle.key"
        return Request(cluster, ("repository",), self.folder / "dist", key=key)

    def write(self, name: str, content: str) -> None:
        """Write a file of the checkout."""
        path = self.checkout / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content, encoding="utf-8")

    def commit(self) -> None:
        """Commit everything."""
        self.git("add", "--all")
        self.git("commit", "--quiet", "--message=essai")

    def git(self, *argv: str) -> None:
        """Run git in the checkout with a test identity."""
        who = ["-c", "user.name=essai", "-c", "user.email=essai@example.org"]
        subprocess.run(["git", "-C", str(self.checkout), *who, *argv], check=True)

    def export(self, **changes: object) -> Bundle:
        """Export the project, with these changes to the request."""
        return export.run(replace(self.request, **changes), Steps())  # type: ignore[arg-type]  # by name


def create(folder: Path) -> Project:
    """Return a committed project."""
    project = Project(folder)
    for name, content in FILES.items():
        project.write(name, content)
    project.git("init", "--quiet")
    project.commit()
    minisign.load_or_create(folder / "cle" / "citadelle.key")
    return project
