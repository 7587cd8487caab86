"""Adapt the Dockerfile and its build context to where the packages come from.

The Dockerfile is rewritten rather than given build arguments: a new argument would invalidate the
cached layers of every site, including those that keep Debian's packages.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.deploy.images import indexes
from citadelle.model.cluster import Cluster

PGDG_URL = "https://apt.postgresql.org/pub/repos/apt"
_PUBLIC_KEY = b"-----BEGIN PGP PUBLIC KEY BLOCK-----"
# etcd, which PGDG does not have, stays on Debian testing.
_FROM_TESTING = re.compile(r"^FROM forky AS (?=pgbouncer$|extension$|postgresql$)", re.MULTILINE)
_INSTALL = re.compile(r'install-from-testing(?= "pg)')
_EDITION = "\nARG EDITION\n"
_ACCEPT_EXPIRED = (
    "RUN echo 'Acquire::Check-Valid-Until \"false\";' > /etc/apt/apt.conf.d/citadelle-expired\n"
)


@dataclass(frozen=True)
class PackageSource:
    """The package repositories of one build."""

    # The URL of PGDG or of its mirror; it is empty if PostgreSQL's packages are Debian's.
    pgdg: str = ""
    # The key that signs the mirror; without one, PGDG's own key is taken from Debian.
    key: bytes = b""
    # An index of Debian 13 has expired, which apt would refuse.
    expired: bool = False
    # The existing images that later stages start from, by stage.
    built: Mapping[str, str] = field(default_factory=dict)

    def recipe(self, dockerfile: str) -> str:
        """Return the Dockerfile for these repositories."""
        if self.pgdg:
            dockerfile = _FROM_TESTING.sub("FROM pgdg AS ", dockerfile)
            dockerfile = _INSTALL.sub("apt-get satisfy -y", dockerfile).replace(" -t 'forky*'", "")
        if self.expired:
            dockerfile = dockerfile.replace(_EDITION, _EDITION + _ACCEPT_EXPIRED)
        return dockerfile

    def write(self, context: Path) -> None:
        """Write the files that the Dockerfile's ``pgdg`` stage copies."""
        if not self.pgdg:
            return
        line = f"deb [signed-by=/etc/apt/keyrings/pgdg.asc check-valid-until=no] {self.pgdg}"
        contents = {"pgdg.list": f"{line} {indexes.PGDG} main\n".encode(), "pgdg.asc": self.key}
        for name, content in contents.items():
            (context / name).write_bytes(content)
            (context / name).chmod(0o644)


def of(cluster: Cluster, base: str) -> PackageSource:
    """Return the repositories for a build on this base image.

    Raises:
        CitadelleError: if PGDG_KEY is not a readable public key.
    """
    s, expired = cluster.settings, False
    pgdg = (s.pgdg_mirror or PGDG_URL) if s.pg_packages == "pgdg" else ""
    key = _key(cluster) if pgdg and s.pgdg_key else b""
    with ignoring(CitadelleError):  # cached layers need no mirror, and apt explains the others
        expired = any(one.expired for one in indexes.read(base))
    return PackageSource(pgdg, key, expired)


def _key(cluster: Cluster) -> bytes:
    path = cluster.settings.pgdg_key
    try:
        key = (cluster.home.path / path).read_bytes()
    except OSError as error:
        raise CitadelleError(
            f".env : PGDG_KEY = {path} : illisible ({error.strerror}). Mettez-y la clé publique "
            "du miroir (« gpg --export --armor »), puis relancez."
        ) from None
    if _PUBLIC_KEY not in key or b"PRIVATE KEY" in key:
        raise CitadelleError(
            f".env : PGDG_KEY = {path} : il faut une clé publique seule, en texte "
            "(« gpg --export --armor »)."
        )
    return key
