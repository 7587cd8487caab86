"""Going back in time: beside the cluster, or in its place."""

from __future__ import annotations

from pathlib import Path

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.apply import lifecycle
from citadelle.backup import fetch, repository
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal, duration, quantity
from citadelle.base.progress import Steps, console
from citadelle.commands.shared import alone, confirm, current_cluster, moment, operator, warn
from citadelle.model.cluster import Cluster
from citadelle.recovery import aside as aside_
from citadelle.recovery import in_place
from citadelle.recovery.copies import Request

LATEST = "dernier"


def _request(cluster: Cluster, text: str, export: str) -> Request:
    """Return what the operator means, and say the moment back."""
    typed, s = " ".join(text.split()), cluster.settings
    if export.lower() in fetch.ROLES:
        raise CitadelleError(f"D'abord « invoke backup.fetch --from {export} », puis sans --from.")
    to = None if typed.lower() == LATEST else moment(cluster, "--to", text)
    if to:
        console.print(f"Retour au {repository.shown(to, s)} ({s.time_zone}).")
    return Request(to, typed, Path(export).expanduser().resolve() if export else None)


@task(
    name="run",
    default=True,
    help={
        "to": "Moment : « 2026-12-17 10:41 », « hier 18 h », « il y a 10 min », « dernier ».",
        "aside": "À côté du cluster, qui continue ; sur un port de cette machine.",
        "table": "Avec --aside : table (schema.table) à remettre dans le cluster, sans copie.",
        "from_": "Dossier d'« invoke backup.export », à lire au lieu du dépôt.",
    },
)
def restore(_c: Context, to: str, aside: bool = False, table: str = "", from_: str = "") -> None:
    """Revenir à un moment passé, à côté du cluster ou à sa place.

    Exemples : invoke restore --aside --to "2026-12-17 10:41"
    invoke restore --to "hier 18 h" remplace toutes les données, après confirmation ; celles
    d'aujourd'hui sont gardées. --to dernier : au plus récent, quand tout est perdu.
    """
    undo = "restore.drop" if aside else "restore.cancel"
    after = (
        f"ce qui est commencé continue : la même commande s'y rattache, « invoke {undo} » y renonce"
    )
    with operator(after), alone("restore"):
        if table and not aside:
            raise CitadelleError(
                "--table va avec --aside ; sans lui, c'est tout le cluster qui reviendrait en "
                "arrière. Rien n'a été touché."
            )
        cluster = current_cluster()
        request = _request(cluster, to, from_)
        if not aside:
            steps = Steps()
            in_place.run(cluster, request, lambda text: _confirm(cluster, text), steps)
            lifecycle.report(cluster, steps)
            return
        port = aside_.bring(cluster, request, Steps())
        if table:
            with Steps().step(f"{table} remise dans le cluster"):
                aside_.take_back(cluster, table)
            aside_.drop(cluster)
            return
        aside_.deliver(cluster, Steps())
        s, ca = cluster.settings, cluster.home.pki / "server" / "ca.crt"
        if ssh := cluster.topology.machine(cluster.topology.backup[0]).ssh:
            tunnel = f"ssh -N -L {port}:127.0.0.1:{port} {ssh}"
            console.print(f"D'abord, dans un autre terminal : {tunnel}", soft_wrap=True)
        console.print(
            f"Copie sur 127.0.0.1:{port} ; mot de passe de {s.app_user} : celui d'alors.\n"
            f'  psql "host=127.0.0.1 port={port} dbname={s.app_database} user={s.app_user} '
            f'sslmode=verify-full sslrootcert={ca}"\n'
            "« invoke restore.drop » la supprime.",
            soft_wrap=True,
        )


def _confirm(cluster: Cluster, to: str) -> None:
    """Say what is given up, and have the operator type it."""
    console.print(
        f"Toutes les données de « {cluster.name} » reviennent au {to}. Ce qui a été écrit depuis "
        "quitte le cluster, et reste de côté jusqu'à « invoke restore.forget »."
    )
    sentence = f"revenir au {to}"
    confirm(f"Tapez « {sentence} » : ", sentence, "Rien n'a été remplacé.")


@task(name="cancel")
def restore_cancel(_c: Context) -> None:
    """Renoncer à une restauration inachevée : les données d'avant reviennent."""
    with operator("la même commande reprend"), alone("restore.cancel"):
        console.print(in_place.cancel(current_cluster(), Steps()))


@task(name="forget", help={"yes": "Ne pas demander de confirmation."})
def restore_forget(_c: Context, yes: bool = False) -> None:
    """Supprimer les données d'avant la dernière restauration."""
    with operator(), alone("restore.forget"):
        cluster = current_cluster()
        if not yes:
            asked = f"Tapez le nom du cluster ({cluster.name}) : "
            confirm(asked, cluster.name, "Rien n'a été supprimé.")
        in_place.forget_former(cluster)


@task(name="restore")
def drill_restore(_c: Context) -> None:
    """Restaurer la dernière sauvegarde à part, pour voir ; code 1 si elle ne rend pas tout.

    Mesure la perte et la durée : reports/restauration.html.
    """
    from citadelle.prove import restoration

    with operator("rien n'en reste"), alone("drill.restore"):
        cluster = current_cluster()
        drill = restoration.run(cluster, Steps())
        restoration.write(cluster, drill)
        warn(drill.problems)
        console.print(
            f"{quantity(drill.acknowledged, 'écriture acquittée')} avant le moment choisi ; perte "
            f"{decimal(drill.loss_seconds)} s ; de nouveau en service en "
            f"{duration(drill.serving_seconds)}. Rapport : reports/restauration.html"
        )
        if drill.problems:
            raise Exit("", code=1)


@task(name="drop")
def restore_drop(_c: Context) -> None:
    """Supprimer la copie restaurée à côté du cluster."""
    with operator(), alone("restore.drop"), Steps().step("Copie supprimée"):
        aside_.drop(current_cluster())
