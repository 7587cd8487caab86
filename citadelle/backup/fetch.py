"""Recover a lost backup repository, or its lost and damaged files, from its SFTP or S3 copy."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from citadelle.backup import backups, repository
from citadelle.backup.restore_source import Source, UnusableError
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, console, warn
from citadelle.clients import engine, pgbackrest
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Volume, labels, owned
from citadelle.deploy import delivery, images
from citadelle.machines import dns
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names
from citadelle.model.topology.roles import Role
from citadelle.shared.repository_layout import REPOSITORY_PATH

ROLES = {"sftp": Role.MIRROR, "s3": Role.S3}
PROGRAM = jobs.program_command("backup/mirror.py")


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
    kind = _kind(cluster, kind)
    source = Source(cluster)
    request = _request(kind, name, typed or at)
    source.prepare(steps)
    container = cluster.topology.container(f"{source.node}-fetch")
    if container not in owned(cluster, "container", [container.machine]):
        refuse_filled(source)
        _start(source, container, kind, "fetch", name, _epoch(at), request=request)
    work = engine.containers.get(container)
    _follow(container, request, steps, "Copie rendue par le second dépôt")
    # The copy keeps the backups that the repository had lost, and so no longer listed.
    with ignoring(CitadelleError):  # the next step says why a repository does not open
        _relist(source)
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


def repair(
    cluster: Cluster, steps: Steps, kind: str = "", at: datetime | None = None, *, typed: str = ""
) -> repository.Repository:
    """Take back from a copy what the repository has lost or found damaged; return its new state.

    Raises:
        CitadelleError: when .env names no such copy, or the copy or the repository is unreachable.
    """
    kind = _kind(cluster, kind)
    source = Source(cluster)
    topology = cluster.topology
    request = f"--repair {_request(kind, '', typed or at)}"
    backups.require_running(cluster)
    source.prepare(steps)
    container = topology.container(f"{source.node}-fetch")
    if container not in owned(cluster, "container", [container.machine]):
        # This check fails if an info file is lost, which the repair then puts back.
        with ignoring(CitadelleError), steps.step("Recherche des fichiers de chaque sauvegarde"):
            pgbackrest.check(topology)
        _start(source, container, kind, "repair", _epoch(at), request=request)
    end = _follow(container, request, steps, "Reprise de ce qui manque ou est abîmé")
    console.print(
        f"Repris de la copie : {quantity(end['archives'], 'archive')}, "
        f"{quantity(end['files'], 'fichier')} de sauvegarde ou de WAL."
    )
    for name in end["failed"]:
        warn(f"Cette copie n'a pas l'archive {name} intacte.")
    with steps.step("Liste des sauvegardes"):
        _relist(source)
    # An interrupted command may have put files back without verifying them.
    if end["files"] or repository.read(pgbackrest.state(topology)).has_damaged_files():
        with steps.step("Lecture de tout le dépôt (pgbackrest verify)") as report:
            backups.verify(cluster, report)
    return repository.read(pgbackrest.state(topology))


def _relist(source: Source) -> None:
    """Have pgBackRest list every backup whose folder is in the repository."""
    keys = _files_of(source, Role.JOBS)
    source.writer(keys).run(*pgbackrest.program("repository/relist"), seconds=backups.DAY)


def _files_of(source: Source, role: Role, *, anew: bool = False) -> Volume:
    """Return the volume of a container's files; only ``anew`` changes those that are in service."""
    cluster = source.cluster
    consumer = next(one for one in cluster.topology.containers if one.role is role)
    if anew or not engine.containers.find(cluster.topology.container(consumer.name)):
        delivery.deliver(cluster, images.name(cluster.topology, "pod"), [consumer])
    return Volume(f"{cluster.name}_conf-{consumer.name}", "/etc/citadelle", read_only=True)


def _request(kind: str, name: str, at: str | datetime | None) -> str:
    """Return the options with which the operator attaches to this work again."""
    options = {"from": kind, "name": name, "at": at}
    return " ".join(f'--{option} "{value}"' for option, value in options.items() if value)


def _epoch(at: datetime | None) -> str:
    return str(at.timestamp()) if at else ""


def _follow(container: str, request: str, steps: Steps, title: str) -> jobs.Row:
    """Show the container's progress until it ends, and return its last report."""
    other = engine.containers.get(container).labels["request"]
    if other != request:
        raise CitadelleError(
            f"Une autre copie est commencée : « invoke backup.fetch {other} » la termine, "
            f"« docker rm --force {container} » l'arrête."
        )
    with steps.step(title) as report:
        with jobs.log_reports(container, follow=True) as rows:
            end = jobs.watch(rows, report)
        if end or not engine.containers.get(container).running:
            engine.containers.remove(container)
        error = end.get("error", "plus de nouvelles de son conteneur ; la même commande reprend")
        if error:
            raise CitadelleError(f"Copie impossible : {error}.")
    return end


def _kind(cluster: Cluster, wanted: str) -> str:
    known = [kind for kind in cluster.settings.backup_copies if wanted in ("", kind)]
    if not known:
        raise CitadelleError(
            "Aucun second dépôt de cette sorte dans .env (BACKUP_COPY_ADDRESS, BACKUP_S3_ADDRESS)."
        )
    if len(known) > 1:
        raise CitadelleError("Deux copies dans .env : choisissez, --from sftp ou --from s3.")
    return known[0]


def _start(source: Source, container: str, kind: str, *arguments: str, request: str) -> None:
    cluster, s = source.cluster, source.cluster.settings
    mirror = next(c for c in cluster.topology.containers if c.role is ROLES[kind])
    # A repair runs beside `up`, so it must not deliver other files than those that `up` does.
    key = _files_of(source, mirror.role, anew=arguments[0] == "fetch")
    server = s.backup_copies[kind][0]
    image = cluster.topology.there(images.name(cluster.topology, "pod"), source.node)
    found = dns.addresses(s, image, server) if dns_names.is_name(server) else [server]
    hosts = [
        (host, address) for host in dns_names.hosts(cluster.topology, mirror) for address in found
    ]
    marks = labels(cluster, copy="", request=request)
    writer = replace(
        source.writer(key, stage="mirror"), network="bridge", hosts=hosts, labels=marks
    )
    writer.detach(container, *PROGRAM, *arguments)


def refuse_filled(source: Source) -> None:
    """Raise CitadelleError if the repository has backups, which may be newer than the copy."""
    if not source.is_empty():
        raise CitadelleError(
            f"{source.node} garde déjà des sauvegardes : rien n'a été touché. Pour prendre quand "
            "même celles de la copie : « invoke down », « docker rm » du conteneur "
            f"{source.cluster.name}_garde-…, puis « docker volume rm "
            f"{' '.join(source.volumes.values())} ». Ces volumes portent aussi les archives "
            "mensuelles et annuelles : copiez-les d'abord (docs/sauvegardes.md). Pour ne reprendre "
            "que ce qui manque ou est abîmé : « invoke backup.fetch --repair »."
        )


def show_restorable(source: Source) -> None:
    """Print what can be restored, or raise CitadelleError if nothing can."""
    survey = source.survey()
    if "refusal" in survey and not survey.get("reached"):
        raise UnusableError(f"Rien ne se restaure de cette copie : {survey['refusal']}.")
    console.print(backups.as_table(repository.read(survey), source.cluster.settings))
    if survey["stanza"] not in survey["stanzas"]:
        warn("Cette copie date d'avant la dernière clé des sauvegardes.")
    if "plan" in survey:
        warn(*survey["plan"]["skipped"])
    else:
        warn(survey["refusal"])
