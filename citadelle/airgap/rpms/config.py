"""Load the RPM configuration of config/airgap/ for one target platform.

depots.yml lists the repositories and their signing keys, and paquets.yml the packages of each role.
Mistakes in either file are reported in French, with their location.
"""

from __future__ import annotations

import difflib
import re
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT

REPOSITORIES_FILE = ROOT / "config" / "airgap" / "depots.yml"
# dnf's default repository priority; the lowest number wins.
PRIORITY = 99
_TOP_KEYS = ("distribution", "variables", "modules_desactives", "cles", "depots")
_REPOSITORY_KEYS = (
    "url",
    "cle",
    "distribution",
    "el",
    "arch",
    "priorite",
    "gpgcheck",
    "repo_gpgcheck",
    "exclure",
)

PACKAGES_FILE = ROOT / "config" / "airgap" / "paquets.yml"
_PACKAGE_KEYS = ("paquet", "el", "arch", "facultatif")

RELEASES = ("8", "9", "10")
ARCHITECTURES = ("x86_64", "aarch64")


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
    top = read_yaml(path, _TOP_KEYS)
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
    url = expand_variables(node.text("url"), values, node.where).rstrip("/") + "/"
    gpgcheck = node.flag("gpgcheck", True)
    repo_gpgcheck = node.flag("repo_gpgcheck", False)
    _refuse_unsafe(node.where, url, gpgcheck)
    key = None
    if gpgcheck or repo_gpgcheck:
        named = expand_variables(node.text("cle"), values, node.where)
        key = _key(named, keys, values, folder)
    priority = node.number("priorite", PRIORITY)
    return Repository(name, url, key, priority, gpgcheck, repo_gpgcheck, node.texts("exclure"))


def _key(name: str, keys: YamlMapping, values: dict[str, str], folder: Path) -> Key:
    """Return a signing key; a source that is not a URL is a path relative to depots.yml."""
    if name not in keys.items:
        raise CitadelleError(f"{keys.where} : clé « {name} » absente ; ajoutez-la.")
    node = keys.node(name, ("source", "empreintes"))
    source = expand_variables(node.text("source"), values, node.where)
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
    if parts.scheme not in ("https", "http", "file"):  # the URL may hold a password
        raise CitadelleError(f"{where} : https://, http:// ou file:// attendu.")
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


@dataclass(frozen=True)
class PackageSpec:
    """A package specification in dnf's syntax, such as ``etcd >= 3.5.30``, and its role."""

    role: str
    package: str
    optional: bool = False


def load_packages(path: Path, target: Target) -> tuple[PackageSpec, ...]:
    """Return the packages that paquets.yml lists for a target.

    Raises:
        CitadelleError: the file is invalid, or lists no package for the target.
    """
    roles = read_yaml(path, ("roles",)).node("roles")
    found = []
    for role, entries in roles.items.items():
        where = f"{roles.where}, {role}"
        if not isinstance(entries, list):
            raise CitadelleError(f"{where} : une liste de paquets est attendue.")
        for entry in entries:
            node = YamlMapping(
                where, entry if isinstance(entry, dict) else {"paquet": entry}, _PACKAGE_KEYS
            )
            if node.applies(target):
                package = expand_variables(node.text("paquet"), target.values(), where)
                found.append(PackageSpec(role, package, node.flag("facultatif", False)))
    if not found:
        raise CitadelleError(f"{path.name} : aucun paquet demandé pour {target.name}.")
    return tuple(found)


class YamlMapping:
    """A mapping in a YAML file, with its location for error messages."""

    def __init__(self, where: str, value: object, known: tuple[str, ...] | None = None) -> None:
        if not isinstance(value, dict):
            raise CitadelleError(f"{where} : un groupe « clé: valeur » est attendu ici.")
        self.where = where
        self.items = {str(key): item for key, item in value.items()}
        for key in self.items if known is not None else ():
            if key not in (known or ()):
                raise CitadelleError(f"{where} : clé inconnue « {key} »{_hint(key, known or ())}.")

    def node(self, key: str, known: tuple[str, ...] | None = None) -> YamlMapping:
        """Return a nested mapping, which is empty when the key is absent."""
        return YamlMapping(f"{self.where}, {key}", self.items.get(key, {}), known)

    def text(self, key: str, default: str | None = None) -> str:
        """Return a scalar value as a string.

        Raises:
            CitadelleError: the key is absent and has no default, or is not a string or a number.
        """
        value = self.items.get(key, default)
        if isinstance(value, bool) or not isinstance(value, str | int | float):
            raise CitadelleError(f"{self.where} : « {key} » manque, ou n'est pas un texte.")
        return str(value)

    def flag(self, key: str, default: bool) -> bool:
        """Return a boolean; any other type is an error."""
        value = self.items.get(key, default)
        if not isinstance(value, bool):
            raise CitadelleError(f"{self.where} : « {key} » vaut true ou false, pas « {value} ».")
        return value

    def number(self, key: str, default: int) -> int:
        """Return an integer."""
        value = self.items.get(key, default)
        if isinstance(value, bool) or not isinstance(value, int):
            raise CitadelleError(f"{self.where} : « {key} » est un nombre, pas « {value} ».")
        return value

    def texts(self, key: str) -> tuple[str, ...]:
        """Return a list of strings, which is empty when the key is absent."""
        value = self.items.get(key, [])
        if not isinstance(value, list):
            raise CitadelleError(f"{self.where} : « {key} » est une liste : [a, b].")
        return tuple(str(item) for item in value)

    def applies(self, target: Target) -> bool:
        """Tell whether the ``el`` and ``arch`` filters, when present, match the target."""
        releases = self.texts("el")
        architectures = self.texts("arch")
        if releases and target.el not in releases:
            return False
        return not architectures or target.arch in architectures


def read_yaml(path: Path, known: tuple[str, ...]) -> YamlMapping:
    """Parse a YAML file whose top-level keys must be among ``known``.

    Raises:
        CitadelleError: it cannot be read, is not YAML, or has a key that is not known.
    """
    try:
        value = yaml.safe_load(path.read_text(encoding="utf-8"))
    except OSError as error:
        raise CitadelleError(
            f"{path} : illisible ({error.strerror}) ; vérifiez le chemin."
        ) from None
    except yaml.YAMLError as error:
        raise CitadelleError(f"{path} : YAML incorrect, à corriger : {error}") from None
    return YamlMapping(path.name, value, known)


def expand_variables(template: str, values: dict[str, str], where: str) -> str:
    """Replace each ``{name}`` in a template with its value.

    Raises:
        CitadelleError: a variable is unknown.
    """

    def value(match: re.Match[str]) -> str:
        name = match.group(1)
        if name not in values:
            raise CitadelleError(
                f"{where} : variable inconnue « {{{name}}} »{_hint(name, tuple(values))}."
            )
        return values[name]

    return re.sub(r"\{(\w+)\}", value, template)


def _hint(word: str, known: tuple[str, ...]) -> str:
    close = difflib.get_close_matches(word, known, 1)
    return f" (voulez-vous dire « {close[0]} » ?)" if close else f" ; connues : {', '.join(known)}"


@dataclass(frozen=True)
class Target:
    """A target platform: RHEL-family major version, architecture and PostgreSQL major version.

    Raises:
        CitadelleError: the release, architecture or PostgreSQL version is unknown.
    """

    el: str
    arch: str
    pg: str

    def __post_init__(self) -> None:
        _one_of("--el", self.el, RELEASES)
        _one_of("--arch", self.arch, ARCHITECTURES)
        if not re.fullmatch(r"1[3-9]|[2-9]\d", self.pg):
            raise CitadelleError(
                f"--pg {self.pg} : version majeure de PostgreSQL attendue, par exemple 17."
            )

    @property
    def name(self) -> str:
        """Return the name used for its files and folders, such as ``el9-x86_64``."""
        return f"el{self.el}-{self.arch}"

    def values(self) -> dict[str, str]:
        """Return the values of ``{el}``, ``{arch}`` and ``{pg}`` in config/airgap/."""
        return {"el": self.el, "arch": self.arch, "pg": self.pg}


def _one_of(option: str, value: str, known: tuple[str, ...]) -> None:
    if value not in known:
        raise CitadelleError(f"{option} {value} : inconnu ; choisissez {', '.join(known)}.")
