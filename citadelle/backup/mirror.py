"""Report the age of the repository's SFTP and S3 copies, and the state of S3's object lock."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

from citadelle.backup.repository import Repository
from citadelle.base.numbers import duration
from citadelle.model.topology import Topology

# This is the threshold of the CopieEnRetard alert.
OLD_SECONDS = 3600
NAMES = {"sftp": ("le second dépôt", "mirror"), "s3": ("le bucket S3", "s3")}


def warnings(topology: Topology, repository: Repository | None) -> Iterator[str]:
    """Yield, in French, what is wrong with each copy that .env asks for."""
    if repository is None:
        return
    for kind in topology.settings.backup_copies.keys() & repository.copies.keys():
        (name, container), copy = NAMES[kind], repository.copies[kind]
        advice = f"« invoke logs --node {topology.backup[0]}-{container} »"
        if copy["error"]:
            yield f"la dernière copie vers {name} a échoué ({copy['error']}) : {advice}"
        elif not copy["date"]:
            yield f"{name} n'a pas encore sa copie : {advice}"
        elif (age := time.time() - copy["date"]) > OLD_SECONDS:
            yield f"{name} a une copie d'il y a {duration(age)} : {advice}"
        if kind == "s3" and copy["date"]:
            yield from _unlocked(copy)


def summary(topology: Topology, repository: Repository | None) -> Iterator[str]:
    """Yield, in French, the age of each copy, and its lock."""
    for kind, copy in repository.copies.items() if repository else ():
        if copy["date"] and kind in topology.settings.backup_copies:
            lock = f" ; verrou {copy['lock']} de {copy['days']:.0f} j" if copy["days"] else ""
            yield f"Copie {kind.upper()} il y a {duration(time.time() - copy['date'])}{lock}."


def _unlocked(copy: dict[str, Any]) -> Iterator[str]:
    advice = "donnez-lui une rétention par défaut en mode COMPLIANCE (docs/sauvegardes.md)"
    if not copy["days"]:
        yield f"le bucket S3 ne montre aucun verrou (object lock) sur ce qu'il reçoit : {advice}"
    elif copy["lock"] != "COMPLIANCE":
        yield f"le verrou du bucket S3 est en mode {copy['lock']}, qui peut être levé : {advice}"
