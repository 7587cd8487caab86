"""Report the age of the SFTP and S3 copies, how the repository differs from them, and S3's lock."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.backup.repository import Repository
from citadelle.base.numbers import duration
from citadelle.model.topology import Topology
from citadelle.shared.repository_records import CopyStatus
from citadelle.shared.thresholds import COPY_AGE_SECONDS

OLD_SECONDS = COPY_AGE_SECONDS.warning
NAMES = {"sftp": ("le second dépôt", "mirror"), "s3": ("le bucket S3", "s3")}


def warnings(topology: Topology, repository: Repository | None) -> Iterator[str]:
    """Yield, in French, what is wrong with each copy that .env asks for."""
    if repository is None:
        return
    for kind in topology.settings.backup_copies.keys() & repository.copies.keys():
        name, container = NAMES[kind]
        copy = repository.copies[kind]
        advice = f"« invoke logs --node {topology.backup[0]}-{container} »"
        if copy["error"]:
            yield f"la dernière copie vers {name} a échoué ({copy['error']}) : {advice}"
        elif not copy["date"]:
            yield f"{name} n'a pas encore sa copie : {advice}"
        elif (age := _age(repository, copy)) > OLD_SECONDS:
            yield f"{name} a une copie d'il y a {duration(age)} : {advice}"
        if kind == "s3" and copy["date"]:
            yield from _unlocked(copy)
        yield from _differences(kind, copy)
    yield from repair_advice(topology, repository)


def _age(repository: Repository, copy: CopyStatus) -> float:
    return max(repository.clock.now().timestamp() - float(copy["date"]), 0)


def repair_advice(topology: Topology, repository: Repository) -> Iterator[str]:
    """Yield, in French, how to take damaged backups and WAL back from a copy, if there is one."""
    commands = " ou ".join(map(_repair_command, topology.settings.backup_copies))
    if commands and repository.has_damaged_files():
        yield f"les fichiers abîmés du dépôt se reprennent de sa copie : {commands}"


def _repair_command(kind: str) -> str:
    return f"« invoke backup.fetch --repair --from {kind} »"


def _differences(kind: str, copy: CopyStatus) -> Iterator[str]:
    """Yield the files that a copy keeps unchanged."""
    name, repair = NAMES[kind][0], _repair_command(kind)
    if lost := copy["lost"]:
        yield f"le dépôt a perdu {_first(lost)}, que {name} garde : {repair}"
    if suspects := copy["suspects"]:
        yield (
            f"le dépôt et {name} diffèrent sur {_first(suspects)} : « invoke backup.verify » dit "
            "si le dépôt est abîmé (docs/sauvegardes.md, « Réparer le dépôt »)"
        )
    yield from _damaged_info(kind, copy)


def info_warnings(topology: Topology, repository: Repository) -> Iterator[str]:
    """Yield, in French, the repository's info files that a copy has found damaged."""
    for kind in topology.settings.backup_copies:
        if kind in repository.copies:
            yield from _damaged_info(kind, repository.copies[kind])


def _damaged_info(kind: str, copy: CopyStatus) -> Iterator[str]:
    name, repair = NAMES[kind][0], _repair_command(kind)
    for file in copy["damaged_info"]:
        rewrite = ", ou à défaut « invoke backup »" if file.endswith("backup.info") else ""
        yield f"{file} ou son double est abîmé, et {name} ne les reçoit plus : {repair}{rewrite}"


def _first(files: list[str]) -> str:
    return f"{files[0]} et d'autres fichiers" if len(files) > 1 else files[0]


def summary(topology: Topology, repository: Repository | None) -> Iterator[str]:
    """Yield, in French, the age of each copy, and its lock."""
    if repository is None:
        return
    for kind, copy in repository.copies.items():
        if copy["date"] and kind in topology.settings.backup_copies:
            lock = f" ; verrou {copy['lock']} de {copy['days']:.0f} j" if copy["days"] else ""
            yield f"Copie {kind.upper()} il y a {duration(_age(repository, copy))}{lock}."
            if copy["complete"] < copy["date"] - OLD_SECONDS:
                yield "Cette date est celle de son WAL : le reste de la copie est encore en cours."
            if read_back := copy.get("read_back"):
                age = duration(max(repository.clock.now().timestamp() - read_back, 0))
                yield f"Les fichiers qu'elle avait il y a {age} ont tous été relus."
            else:
                yield "Elle n'a pas encore été relue en entier."


def _unlocked(copy: CopyStatus) -> Iterator[str]:
    advice = "donnez-lui une rétention par défaut en mode COMPLIANCE (docs/sauvegardes.md)"
    if not copy["days"]:
        yield f"le bucket S3 ne montre aucun verrou (object lock) sur ce qu'il reçoit : {advice}"
    elif copy["lock"] != "COMPLIANCE":
        yield f"le verrou du bucket S3 est en mode {copy['lock']}, qui peut être levé : {advice}"
