"""The `backup.*` tasks, and the `vault.*` tasks that save the configuration and the keys."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.base.workspace import home
from citadelle.commands.shared import (
    JSON,
    ask_secret,
    available_cluster,
    cluster_lock,
    current_cluster,
    handle_errors,
    messages_to_stderr,
    parse_moment,
    write_json,
)
from citadelle.model.parsing.schedule import BACKUP_TYPES, TYPES
from citadelle.model.parsing.spelling import folded

if TYPE_CHECKING:
    from citadelle.backup import repository
    from citadelle.backup.repository import Repository
    from citadelle.model.cluster import Cluster

LISTED = (
    "label",
    "kind",
    "start",
    "stop",
    "size",
    "stored",
    "version",
    "error",
    "damage",
    "abandoned",
)
GOES_ON = "elle continue sur le dépôt, et la même commande s'y rattache"


@task(
    name="take",
    default=True,
    help={"kind": f"Au choix : {', '.join(BACKUP_TYPES)} ; incrémentale sinon."},
)
def backup(_c: Context, kind: str = "incrémentale") -> None:
    """Sauvegarder maintenant, depuis un réplica.

    Exemple : invoke backup --kind complète
    """
    from citadelle.backup import backups, repository
    from citadelle.clients import pgbackrest
    from citadelle.deploy.migration import older_images

    with handle_errors(GOES_ON), cluster_lock("backup"):
        cluster = available_cluster()
        older_images.refuse(cluster.home)
        backups.require(cluster.topology)
        kind = next((k for k, v in BACKUP_TYPES.items() if v == TYPES.get(folded(kind))), kind)
        if kind not in BACKUP_TYPES:
            raise CitadelleError(f"Sorte inconnue : {kind} (connues : {', '.join(BACKUP_TYPES)}).")
        with Steps().step(f"Sauvegarde {kind}") as report:
            backups.take(cluster, BACKUP_TYPES[kind], report, attach=True)
        found = repository.read(pgbackrest.state(cluster.topology))
        flawed = backups.damage_warnings(found) if found.backups[-1].error else ()
        _exit_on_problems([*map(str, backups.damaged_nodes(cluster.topology, found)), *flawed])


@task(name="list", help=JSON)
def backup_list(_c: Context, json: bool = False) -> None:
    """Montrer les sauvegardes et ce qui peut être restauré."""
    from citadelle.backup import backups, dump_archives, former_repositories, mirror, repository
    from citadelle.clients import pgbackrest
    from citadelle.clients.patroni import Patroni

    with handle_errors():
        cluster = available_cluster()
        backups.require(cluster.topology)
        leader = Patroni(cluster).leader()
        with ignoring(CitadelleError):  # the state that follows says what is wrong
            pgbackrest.check(cluster.topology)
        with messages_to_stderr(when=json):
            found = _observe(cluster, leader)
        formers = former_repositories.find(cluster)
        if json:
            if found is None:
                raise CitadelleError("Le dépôt ne répond pas : voir « invoke status ».")
            rows = [{key: getattr(one, key) for key in LISTED} for one in found.backups]
            with messages_to_stderr(when=json):
                problems = _problems(cluster, found)
            archives = {"archives": found.archives, "missing_archives": found.missing_archives}
            summary = repository.as_json(found) or {}
            summary["former_repositories"] = [
                {"name": one.name, "machine": one.store.machine.name, "backups": one.backups()}
                for one in formers
            ]
            write_json({"backups": rows, **archives, "problems": problems, **summary})
            return
        if found is not None:
            console.print(backups.as_table(found, cluster.settings))
            if found.archives:
                console.print(dump_archives.as_table(found, cluster.settings))
            for line in dump_archives.notes(found):
                console.print(plain(line))
        untried = list(backups.drill_warnings(found))
        if found and found.backups and not untried:
            console.print(f"Restauration : {backups.drill_summary(found)}.")
        for line in mirror.summary(cluster.topology, found):
            console.print(plain(line))
        for former in formers:
            console.print(plain(former.describe()), soft_wrap=True)
        warn(*_problems(cluster, found), *untried)
        warn(*mirror.warnings(cluster.topology, found))


@task(
    name="fetch",
    help={
        "name": "Lequel, s'il y en a plusieurs à cette adresse.",
        "from_": "sftp, s3, ou le dossier d'un export ; inutile si .env n'a qu'une copie.",
        "at": "La copie telle qu'elle était à ce moment, avant un effacement : « hier 18 h ».",
        "repair": "Ne reprendre que ce qui manque ou est abîmé, dans le dépôt en service.",
    },
)
def backup_fetch(
    _c: Context, name: str = "", from_: str = "", at: str = "", repair: bool = False
) -> None:
    """Reprendre les sauvegardes d'une copie, quand le dépôt est perdu.

    Ensuite : « invoke up » si PostgreSQL vit encore ; « invoke restore --to dernier » si tout est
    perdu. Après --repair, il n'y a rien d'autre à lancer.
    """
    from citadelle.backup import export, fetch
    from citadelle.backup.restore_source import Source

    command = "backup.fetch --repair" if repair else "backup.fetch"
    with handle_errors(export.RESUME), cluster_lock(command):
        cluster = available_cluster() if repair else current_cluster()
        from_copy = from_.lower() in ("", *fetch.ROLES)
        if repair and (name or not from_copy):
            raise CitadelleError("--repair lit la copie de ce dépôt : sftp ou s3, et sans --name.")
        if repair:
            _repair(cluster, from_.lower(), at)
        elif from_copy:
            then = parse_moment(cluster, "--at", at) if at else None
            fetch.run(cluster, Steps(), name, from_.lower(), then, typed=at)
        elif name or at:
            raise CitadelleError("--name et --at vont avec sftp ou s3 : un export ne change pas.")
        else:
            export.load(Source(cluster), Path(from_).expanduser(), Steps())


def _repair(cluster: Cluster, kind: str, at: str) -> None:
    """Repair the repository from a copy, and exit with 1 if something is still damaged."""
    from citadelle.backup import backups, dump_archives, fetch, mirror

    backups.require(cluster.topology)
    then = parse_moment(cluster, "--at", at) if at else None
    found = fetch.repair(cluster, Steps(), kind, then, typed=at)
    damaged = [*backups.damage_warnings(found), *dump_archives.damage_warnings(found)]
    damaged += mirror.info_warnings(cluster.topology, found)
    if damaged:
        advice = "essayez un état antérieur de la copie (--at MOMENT), ou une autre copie (--from)"
        _exit_on_problems([*damaged, advice])
    warn(*backups.gap_warnings(found, cluster.settings))
    console.print("Le dépôt ne signale aucun fichier abîmé.")


@task(name="export", help={"to": "Dossier, sur le disque amovible."})
def backup_export(_c: Context, to: str = "") -> None:
    """Écrire les sauvegardes, chiffrées, et les images sur un disque amovible."""
    from citadelle.backup import export, vault

    with handle_errors(export.RESUME), cluster_lock("backup.export"):
        if not to.strip():
            raise CitadelleError("--to : nommez un dossier.")
        cluster = available_cluster()
        done = export.write(cluster, Path(to).expanduser().resolve(), Steps())
        console.print(f"Export écrit et relu : {plain(str(done))}", soft_wrap=True)
        console.print(
            "Il s'ouvre avec le coffre, par « invoke restore --from DOSSIER --to dernier »."
        )
        warn(*filter(None, [vault.advice(cluster.home)]))


@task(name="check", help=JSON)
def backup_check(_c: Context, json: bool = False) -> None:
    """Vérifier l'archivage, les fichiers et les copies ; code 1 si quelque chose manque."""
    with handle_errors():
        with messages_to_stderr(when=json):
            problems = _check(available_cluster(), Steps())
        if json:
            write_json({"problems": problems})
        else:
            warn(*problems)
        if problems:
            raise Exit("", code=1)


def _observe(cluster: Cluster, leader: str | None) -> Repository | None:
    """Return the repository's state, and warn if the primary's part of it could not be read."""
    from citadelle.backup import repository
    from citadelle.clients import pgbackrest

    state = repository.observe(cluster.topology, leader, pgbackrest.READ_SECONDS)
    if state and state.silent_primary:
        warn(
            f"Sans réponse de {state.silent_primary}, il n'a pas été possible de vérifier son "
            "horloge, ni que son archivage réussit (« invoke status »)."
        )
    return state


def _check(cluster: Cluster, steps: Steps) -> list[str]:
    """Archive a segment, look for the files of each backup, and return the problems."""
    from citadelle.backup import backups, mirror
    from citadelle.clients import pgbackrest
    from citadelle.clients.patroni import Patroni

    topology = cluster.topology
    with steps.step("Archivage, du primaire au dépôt"):
        backups.require_running(cluster)
        segment = backups.flush(cluster)
    problems: list[str] = []
    try:
        with steps.step("Recherche des fichiers de chaque sauvegarde"):
            problems += backups.dropped_segment_warnings(topology, segment)
            pgbackrest.check(topology)
    except CitadelleError as error:
        problems.append(str(error))
    found = _observe(cluster, Patroni(cluster).leader())
    return [*problems, *_problems(cluster, found), *mirror.warnings(topology, found)]


@task(name="verify")
def backup_verify(_c: Context) -> None:
    """Relire toutes les sauvegardes et tout le WAL ; code 1 si quelque chose est abîmé."""
    from citadelle.backup import backups, dump_archives, mirror, repository
    from citadelle.clients import pgbackrest

    with handle_errors(GOES_ON):
        cluster = available_cluster()
        backups.require(cluster.topology)
        with Steps().step("Lecture de tout le dépôt (pgbackrest verify)") as report:
            backups.verify(cluster, report)
        found = repository.read(pgbackrest.state(cluster.topology))
        damaged = [*backups.damage_warnings(found), *dump_archives.damage_warnings(found)]
        damaged += mirror.repair_advice(cluster.topology, found)
        _exit_on_problems([*damaged, *backups.gap_warnings(found, cluster.settings)])
        console.print("Rien n'est abîmé.")


def _problems(cluster: Cluster, found: repository.Repository | None) -> list[str]:
    """Return the problems to act on; a stray timeline older than a backup is only a warning."""
    from citadelle.backup import backups, dump_archives

    topology = cluster.topology
    problems = [*backups.warnings(topology, found)]
    problems += map(str, backups.damaged_nodes(topology, found))
    problems += dump_archives.warnings(found)
    if found:
        warn(
            *(
                line
                for line in backups.stray_timeline_warnings(found, cluster.settings)
                if line not in problems
            )
        )
    return problems


def _exit_on_problems(problems: list[str]) -> None:
    if problems:
        warn(*problems)
        raise Exit("", code=1)


LOST_KEY = (
    "Si l'une de ces clés est perdue ou volée, retirez-la : « invoke secrets.remove --recipient "
    "NOM »."
)


@task(name="export", help={"to": "Fichier à écrire, ou son dossier ; dist/ sinon."})
def vault_export(_c: Context, to: str = "") -> None:
    """Garder .env, machines.yml et les autorités dans un fichier chiffré.

    La phrase de passe est demandée deux fois ; sans terminal, c'est la première ligne reçue. Le
    fichier s'ouvre aussi sans Citadelle : « age --decrypt FICHIER | tar --extract ».
    """
    from citadelle.backup import vault
    from citadelle.deploy.images.freshness import today

    with handle_errors(), cluster_lock("vault.export"):
        name = f"citadelle-{current_cluster().name}-{today()}.age"
        target = Path(to).expanduser() if to else home().path / "dist"
        target = target / name if not to or to.endswith("/") or target.is_dir() else target
        kept = vault.export(home(), _passphrase(new=True), target)
        console.print(f"{quantity(len(kept), 'fichier')} dans {target}, relu.")
        console.print("Copiez-le hors de cette machine, et gardez la phrase de passe ailleurs.")


@task(name="import", help={"file": "Fichier qu'« invoke vault.export » a écrit."})
def vault_import(_c: Context, file: str) -> None:
    """Remettre ce qu'un coffre garde, sur une machine neuve.

    Refusé, sans rien écrire, si .env ou des certificats différents sont déjà là.
    """
    from citadelle.apply.record import workstation
    from citadelle.backup import vault
    from citadelle.model.env import keyring

    with handle_errors(), cluster_lock("vault.import"):
        written = vault.restore(home(), _passphrase(), Path(file))
        if written:
            workstation.adopt(home())
        if ring := keyring.load(home()):
            names = ", ".join(map(str, ring.recipients))
            console.print(f"Les secrets restent chiffrés, pour {names}.", markup=False)
            if len(ring.recipients) > 1:
                console.print(LOST_KEY, soft_wrap=True)
        console.print(
            f"{quantity(len(written), 'fichier écrit')}. Suite : « invoke certs up », ou "
            "docs/pra.md#perte-totale si les données sont perdues aussi."
        )


def _passphrase(*, new: bool = False) -> str:
    """Ask for the passphrase; a new one is asked twice on a terminal."""
    given = ask_secret("Phrase de passe : ")
    if new and sys.stdin.isatty() and ask_secret("Encore une fois : ") != given:
        raise CitadelleError("Les deux phrases diffèrent : rien n'a été écrit.")
    return given
