"""Load the packages that config/airgap/paquets.yml lists for each role."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from citadelle.airgap import documents
from citadelle.airgap.documents import YamlMapping
from citadelle.airgap.target import Target
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT

PACKAGES_FILE = ROOT / "config" / "airgap" / "paquets.yml"
_PACKAGE_KEYS = ("paquet", "el", "arch", "facultatif")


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
    roles = documents.read_yaml(path, ("roles",)).node("roles")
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
                package = documents.expand_variables(node.text("paquet"), target.values(), where)
                found.append(PackageSpec(role, package, node.flag("facultatif", False)))
    if not found:
        raise CitadelleError(f"{path.name} : aucun paquet demandé pour {target.name}.")
    return tuple(found)
