"""Recover a lost backup repository from its copy on an SFTP server or in an S3 bucket."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from citadelle.backup import backups, repository
from citadelle.backup.restore_source import REPOSITORY_PATH, Source, UnusableError
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain
from citadelle.clients import engine
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Volume, labels, owned
from citadelle.deploy import delivery, images
from citadelle.machines import dns
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names
from citadelle.model.topology.roles import Role

ROLES = {"sftp": Role.MIRROR, "s3": Role.S3}
PROGRAM = (*jobs.program_command("backup/mirror.py"), "fetch")


def run(
    cluster: Cluster,
    steps: Steps,
    name: str = "",
    kind: str = "",
    at: datetime | None = None,
    *,
    typed: str = "",
) -> None:
    """Fill an empty repository from a copy, optionally as of a time, or follow a running fetch.

    Raises:
        CitadelleError: when .env names no such copy, the repository is not empty, or the fetched
            copy cannot be restored.
    """
    kind, source = _kind(cluster, kind), Source(cluster)
    options = {"from": kind, "name": name, "at": typed or at}
    request = " ".join(f'--{option} "{value}"' for option, value in options.items() if value)
    source.prepare(steps)
    container = cluster.topology.container(f"{source.node}-fetch")
    if container not in owned(cluster, "container", [container.machine]):
        refuse_filled(source)
        _start(source, container, kind, name, str(at.timestamp()) if at else "", request=request)
    work = engine.containers.get(container)
    if (other := work.labels["request"]) != request:
        raise CitadelleError(
            f"Une autre copie est commencée : « invoke backup.fetch {other} » la termine, "
            f"« docker rm --force {container} » l'arrête."
        )
    with steps.step("Copie rendue par le second dépôt") as report:
        with jobs.log_reports(container, follow=True) as rows:
            end = jobs.watch(rows, report)
        if end or not engine.containers.get(container).running:
            engine.containers.remove(container)
        if error := end.get(
            "error", "plus de nouvelles de son conteneur ; la même commande reprend"
        ):
            raise CitadelleError(f"Copie impossible : {error}.")
    try:
        show_restorable(source)
    except UnusableError as error:
        # Delete only the files that this fetch wrote.
        written = ("find", REPOSITORY_PATH, "-type", "f", "-newerct", work.created.isoformat())
        source.writer().run(*written, "-delete", seconds=backups.DAY)
        raise CitadelleError(
            f"{error}\nSi cette copie a été altérée : « invoke backup.fetch --at MOMENT » la rend "
            "telle qu'elle était avant."
        ) from None


def _kind(cluster: Cluster, wanted: str) -> str:
    known = [kind for kind in cluster.settings.backup_copies if wanted in ("", kind)]
    if not known:
        raise CitadelleError(
            "Aucun second dépôt de cette sorte dans .env (BACKUP_COPY_ADDRESS, BACKUP_S3_ADDRESS)."
        )
    if known[1:]:
        raise CitadelleError("Deux copies dans .env : choisissez, --from sftp ou --from s3.")
    return known[0]


def _start(source: Source, container: str, kind: str, *arguments: str, request: str) -> None:
    cluster, s = source.cluster, source.cluster.settings
    mirror = next(c for c in cluster.topology.containers if c.role is ROLES[kind])
    delivery.deliver(cluster, images.name(cluster.topology, "pod"), [mirror])
    key = Volume(f"{cluster.name}_conf-{mirror.name}", "/etc/citadelle", read_only=True)
    server = s.backup_copies[kind][0]
    image = cluster.topology.there(images.name(cluster.topology, "pod"), source.node)
    found = dns.addresses(s, image, server) if dns_names.is_name(server) else [server]
    hosts = [
        (host, address) for host in dns_names.hosts(cluster.topology, mirror) for address in found
    ]
    marks = labels(cluster, copy="", request=request)
    writer = replace(source.writer(key), network="bridge", hosts=hosts, labels=marks)
    writer.detach(container, *PROGRAM, *arguments)


def refuse_filled(source: Source) -> None:
    """Raise CitadelleError if the repository has backups, which may be newer than the copy."""
    if not source.is_empty():
        raise CitadelleError(
            f"{source.node} garde déjà des sauvegardes : rien n'a été touché. Pour prendre quand "
            "même celles de la copie : « invoke down », « docker rm » du conteneur "
            f"{source.cluster.name}_garde-…, puis « docker volume rm "
            f"{' '.join(source.volumes.values())} ». Ces volumes portent aussi les archives "
            "mensuelles et annuelles : copiez-les d'abord (docs/archives.md)."
        )


def show_restorable(source: Source) -> None:
    """Print what can be restored, or raise CitadelleError if nothing can."""
    found = source.survey()
    if "refusal" in found and not found.get("reached"):
        raise UnusableError(f"Rien ne se restaure de cette copie : {found['refusal']}.")
    console.print(backups.as_table(repository.read(found), source.cluster.settings))
    if found["stanza"] not in found["stanzas"]:
        console.print("[yellow]⚠[/] Cette copie date d'avant la dernière clé des sauvegardes.")
    for problem in found["plan"]["skipped"] if "plan" in found else [found["refusal"]]:
        console.print(f"[yellow]⚠[/] {plain(problem)}")
