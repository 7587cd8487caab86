"""Load the RPM configuration of config/airgap/ for one target platform.

depots.yml lists the repositories and their signing keys, and paquets.yml the packages of each role.
Mistakes in either file are reported in French, with their location.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from citadelle.airgap import documents
from citadelle.airgap.documents import YamlMapping
from citadelle.airgap.target import Target
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT

REPOSITORIES_FILE = ROOT / "config" / "airgap" / "depots.yml"
# dnf's default repository priority; the lowest number wins.
PRIORITY = 99
_TOP_KEYS = ("distribution", "variables", "modules_desactives", "cles", "depots")
_REPOSITORY_KEYS = (
    *("url", "cle", "distribution", "el", "arch"),
    *("priorite", "gpgcheck", "repo_gpgcheck", "exclure"),
)


@dataclass(frozen=True)
class Key:
    """A signing key: its URL, and the only fingerprints that are trusted for it."""

    name: str
    source: str
    fingerprints: tuple[str, ...]


@dataclass(frozen=True)
class Repository:
    """An RPM repository; ``url`` ends with a slash, and ``key`` signs all of its content."""

    name: str
    url: str
    key: Key | None
    priority: int
    gpgcheck: bool
    repo_gpgcheck: bool
    excluded: tuple[str, ...]


@dataclass(frozen=True)
class RepositorySet:
    """The repositories of a target, and the dnf modules to disable."""

    repositories: tuple[Repository, ...]
    disabled_modules: tuple[str, ...]

    def signers(self) -> tuple[Key, ...]:
        """Return the distinct signing keys of the repositories."""
        named = {one.key.name: one.key for one in self.repositories if one.key is not None}
        return tuple(named.values())


def load_repositories(path: Path, target: Target) -> RepositorySet:
    """Return the repositories that depots.yml defines for a target.

    Raises:
        CitadelleError: the file is invalid, a URL is unsafe, or no repository matches the target.
    """
    top = documents.read_yaml(path, _TOP_KEYS)
    values = _variables(top.node("variables"), target)
    distribution = top.text("distribution", "")
    keys = top.node("cles")
    found = []
    for name in top.node("depots").items:
        node = top.node("depots").node(name, _REPOSITORY_KEYS)
        if node.applies(target) and node.text("distribution", distribution) == distribution:
            found.append(_repository(name, node, keys, values, path.parent))
    if not found:
        raise CitadelleError(
            f"{path.name} : aucun dépôt pour {target.name} et la distribution « {distribution} »."
        )
    return RepositorySet(tuple(found), top.texts("modules_desactives"))


def _variables(node: YamlMapping, target: Target) -> dict[str, str]:
    """Return the values of the ``{name}`` variables; a value may depend on the EL release."""
    values = target.values()
    for name, value in node.items.items():
        text = node.node(name).text(target.el) if isinstance(value, dict) else node.text(name)
        values[name] = text.rstrip("/")
    return values


def _repository(
    name: str, node: YamlMapping, keys: YamlMapping, values: dict[str, str], folder: Path
) -> Repository:
    url = documents.expand_variables(node.text("url"), values, node.where).rstrip("/") + "/"
    gpgcheck = node.flag("gpgcheck", True)
    repo_gpgcheck = node.flag("repo_gpgcheck", False)
    _refuse_unsafe(node.where, url, gpgcheck)
    key = None
    if gpgcheck or repo_gpgcheck:
        named = documents.expand_variables(node.text("cle"), values, node.where)
        key = _key(named, keys, values, folder)
    priority = node.number("priorite", PRIORITY)
    return Repository(name, url, key, priority, gpgcheck, repo_gpgcheck, node.texts("exclure"))


def _key(name: str, keys: YamlMapping, values: dict[str, str], folder: Path) -> Key:
    """Return a signing key; a source that is not a URL is a path relative to depots.yml."""
    if name not in keys.items:
        raise CitadelleError(f"{keys.where} : clé « {name} » absente ; ajoutez-la.")
    node = keys.node(name, ("source", "empreintes"))
    source = documents.expand_variables(node.text("source"), values, node.where)
    if "://" in source:
        _refuse_unsafe(node.where, source, gpgcheck=True)
    else:
        source = (folder / source).resolve().as_uri()
    fingerprints = tuple(one.replace(" ", "").upper() for one in node.texts("empreintes"))
    for fingerprint in fingerprints:
        if not re.fullmatch(r"[0-9A-F]{40}", fingerprint):
            raise CitadelleError(
                f"{node.where} : empreinte « {fingerprint} » : 40 chiffres hexadécimaux attendus."
            )
    if not fingerprints:
        raise CitadelleError(f"{node.where} : « empreintes » est vide ; aucune clé n'est crue.")
    return Key(name, source, fingerprints)


def _refuse_unsafe(where: str, url: str, gpgcheck: bool) -> None:
    """Refuse a URL that nothing authenticates, or whose credentials would leak into lists."""
    parts = urlsplit(url)
    if parts.scheme not in ("https", "http", "file"):
        raise CitadelleError(f"{where} : {url} : https://, http:// ou file:// attendu.")
    if parts.username or parts.password:
        raise CitadelleError(
            f"{where} : pas d'identifiants dans l'adresse (elle est recopiée dans les listes) ; "
            "mettez-les dans ~/.netrc."
        )
    if parts.scheme == "http" and not gpgcheck:
        raise CitadelleError(
            f"{where} : {url} : http:// sans gpgcheck : rien ne prouverait l'origine des paquets. "
            "Passez à https:// ou à file://, ou remettez gpgcheck: true."
        )
    if parts.scheme == "file" and parts.netloc not in ("", "localhost"):
        raise CitadelleError(f"{where} : {url} : un chemin local s'écrit file:///chemin.")
