"""The `restore.*` tasks for point-in-time recovery (PITR), and the restore drill."""

from __future__ import annotations

import shlex
import threading
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.call_log import ignoring
from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.needs import DUMP_COPY
from citadelle.base.numbers import decimal, duration, quantity
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.commands.db.transfers import exit_if_incomplete
from citadelle.commands.options import IntOption
from citadelle.commands.shared import (
    YES,
    available_cluster,
    cluster_lock,
    confirm,
    confirm_on_terminal,
    handle_errors,
    parse_moment,
)

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster
    from citadelle.recovery.restore.copies import Request
    from citadelle.recovery.restore.one_database import Swap

LATEST = "dernier"


def _request(cluster: Cluster, text: str, export: str) -> Request:
    """Parse --to and --from, and print the target time as it was understood."""
    from citadelle.backup import fetch, former_repositories, repository
    from citadelle.recovery.restore.copies import Request

    typed, s = " ".join(text.split()), cluster.settings
    if export.lower() in fetch.ROLES:
        raise CitadelleError(f"D'abord « invoke backup.fetch --from {export} », puis sans --from.")
    to = None if typed.lower() == LATEST else parse_moment(cluster, "--to", text)
    if to:
        console.print(f"Retour au {repository.format_time(to, s)} ({s.time_zone}).")
    if former_repositories.NAME.fullmatch(export):
        return Request(to, typed, Path(former_repositories.named(cluster, export).name))
    return Request(to, typed, Path(export).expanduser().resolve() if export else None)


@task(
    name="run",
    default=True,
    help={
        "to": "Moment : « 2026-12-17 10:41 », « hier 18 h », « il y a 10 min », « dernier ».",
        "aside": "À côté du cluster, qui continue ; sur un port de cette machine.",
        "table": "Avec --aside : table (schema.table) à remettre dans le cluster, sans copie.",
        "from_": "Dossier d'« invoke backup.export », ou dépôt précédent, à lire au lieu du dépôt.",
        "base": "Cette base seule revient ; avec --aside, celle à lire, ou celle de --table.",
        "timeline": "Timeline à suivre, au lieu de celle du cluster.",
        "yes": "Avec --base : ne pas demander de confirmation.",
        "confirm": "Sans --base : le nom du cluster, au lieu de la confirmation.",
        "plan": "Dire ce que deviendraient chaque base et chaque compte, sans rien changer.",
        "old_passwords": "Tout le cluster : reprendre aussi les mots de passe de ce moment.",
    },
)
def restore(
    _c: Context,
    to: str,
    aside: bool = False,
    table: str = "",
    from_: str = "",
    base: str = "",
    timeline: int = IntOption(0),
    yes: bool = False,
    confirm: str = "",
    plan: bool = False,
    old_passwords: bool = False,
) -> None:
    """Revenir à un moment passé : à côté du cluster, à sa place, ou pour une seule base.

    Pour lire les données d'alors dans une copie, sans toucher au cluster :
    invoke restore --aside --to "2026-12-17 10:41"

    Pour REMPLACER toutes les données, après confirmation (celles d'aujourd'hui sont gardées) :
    invoke restore --to "hier 18 h"

    Avec --base NOM, seule cette base est remplacée. Quand tout est perdu, « --to dernier » revient
    au plus récent.
    """
    from citadelle.apply import finishing
    from citadelle.backup import backups, former_repositories
    from citadelle.recovery.access import report
    from citadelle.recovery.restore import in_place, one_database, side_copy

    undo = "restore.drop" if aside or base else "restore.cancel"
    after = (
        f"ce qui est commencé continue : la même commande s'y rattache, « invoke {undo} » y renonce"
    )
    with handle_errors(after), cluster_lock(_needs_row(base, aside=aside, plan=plan)):
        _check_scope(base, table, aside=aside, old_passwords=old_passwords)
        cluster = available_cluster()
        # A script that passes an empty --base must not restore the whole cluster.
        if (yes and not (base or aside)) or confirm not in ("", base or cluster.name):
            raise CitadelleError(
                f"Pour un script : --base NOM --yes, ou --confirm {cluster.name} pour tout le "
                "cluster. Rien n'a été touché."
            )
        database, agreed = _declared(cluster, base), yes or bool(confirm)
        request = replace(
            _request(cluster, to, from_), timeline=timeline, old_passwords=old_passwords
        )
        backups.require(cluster.topology)
        if former_repositories.NAME.fullmatch(from_) and not (aside or base):
            raise CitadelleError(
                "Un dépôt précédent se lit avec --aside ou --base. Rien n'a été touché."
            )
        if table or (base and not aside):
            request = replace(request, reads=database)
        if plan:
            _preview(cluster, request, database if base else "", table, aside=aside)
        elif table:
            _restore_table(cluster, request, database, table)
        elif aside:
            _restore_aside(cluster, request, database, named=bool(base))
        elif base:
            confirmed = partial(_confirm_base, database, agreed=agreed)
            skipped = one_database.run(cluster, replace(request, base=database), confirmed, Steps())
            _report_kept(one_database.swap_of(cluster, database))
            warn(*filter(None, [skipped]))
            side_copy.drop(cluster)
            exit_if_incomplete(database, skipped)
        else:
            steps = Steps()
            confirmed = partial(_confirm, cluster, agreed=agreed)
            report.show(in_place.run(cluster, request, confirmed, steps))
            finishing.show_summary(cluster, steps)


def _needs_row(base: str, *, aside: bool, plan: bool) -> str:
    if plan:
        return "restore --plan"
    if aside:
        return "restore --aside"
    return "restore --base" if base else "restore"


def _check_scope(base: str, table: str, *, aside: bool, old_passwords: bool) -> None:
    """Refuse the options that do not go with what is restored."""
    if table and not aside:
        raise CitadelleError(
            "--table va avec --aside ; sans lui, c'est tout le cluster, ou toute la base, qui "
            "reviendrait en arrière. Rien n'a été touché."
        )
    if old_passwords and (aside or base):
        raise CitadelleError(
            "--old-passwords ne vaut que pour tout le cluster ; pour un seul compte, lancez "
            "« invoke db.password NOM ». Rien n'a été touché."
        )


def _preview(cluster: Cluster, request: Request, base: str, table: str, *, aside: bool) -> None:
    from citadelle.backup.restore_source import Source
    from citadelle.recovery.restore import copies, in_place

    if aside or base:
        copies.preview(Source(cluster), request, Steps())
        if table:
            _print(f"La table {table} d'alors reviendrait, et l'actuelle serait gardée à côté.")
        elif aside:
            _print("Une copie démarrerait à côté du cluster, avec les mots de passe d'alors.")
        else:
            _print(f"« {base} » reviendrait à cet instant, et son état actuel serait gardé à côté.")
        _print("Le reste du cluster et ses comptes resteraient ceux d'aujourd'hui.")
    else:
        in_place.preview(cluster, request, Steps())
        _report_side_effects(cluster)
    _print("Rien n'a été changé.")


def _declared(cluster: Cluster, base: str) -> str:
    from citadelle.observe import show

    try:
        return show.declared_database(cluster.settings, base)
    except CitadelleError as error:
        raise CitadelleError(
            f"{error}\nSi « invoke db.drop » l'a supprimée : déclarez-la de nouveau dans "
            "databases.yml, avec le même propriétaire, « invoke up », puis relancez."
        ) from None


def _restore_table(cluster: Cluster, request: Request, database: str, table: str) -> None:
    from citadelle.recovery.restore import side_copy

    side_copy.restore(cluster, request, Steps())
    side_copy.require_database(cluster, request, database)
    with Steps().step(f"{plain(table)} remise dans le cluster"):
        kept = side_copy.restore_table(cluster, table, database)
    if kept:
        schemas = ", ".join(kept)
        _print(
            f"La table remplacée est gardée dans {schemas}.\n"
            f"  la supprimer : DROP SCHEMA {schemas} CASCADE;"
        )
    side_copy.drop(cluster)


def _restore_aside(cluster: Cluster, request: Request, database: str, *, named: bool) -> None:
    from citadelle.recovery.restore import side_copy

    side_copy.restore(cluster, request, Steps())
    if named:
        side_copy.require_database(cluster, request, database)
    side_copy.deliver(cluster, Steps())
    port = side_copy.port(cluster)
    if ssh := cluster.topology.machine(cluster.topology.backup[0]).ssh:
        _print(
            f"D'abord, dans un autre terminal : ssh -N -L {port}:127.0.0.1:{port} {ssh}\n"
            "Si sshd interdit les redirections : « invoke restore.tunnel »."
        )
    _report_copy(cluster, database, {"port": str(port)})


@task(name="tunnel", help={"base": "La base à lire."})
def restore_tunnel(_c: Context, base: str = "") -> None:
    """Joindre de ce poste la copie de --aside, jusqu'à Ctrl-C."""
    from citadelle.backup import backups
    from citadelle.clients.ssh import tunnel
    from citadelle.recovery.restore import side_copy

    with handle_errors("la copie reste"):
        backups.require((cluster := available_cluster()).topology)
        machine = cluster.topology.machine(cluster.topology.backup[0])
        endpoint = tunnel.libpq(machine, "127.0.0.1", side_copy.port(cluster))
        _report_copy(cluster, _declared(cluster, base), endpoint)
        threading.Event().wait()


def _report_copy(cluster: Cluster, database: str, endpoint: dict[str, str]) -> None:
    from psycopg.conninfo import make_conninfo

    from citadelle import pki
    from citadelle.model.network import timeouts

    port, owner = endpoint["port"], cluster.settings.databases[database]
    ca = str(pki.clients_file(cluster.home))
    limits = timeouts.of_clients(cluster.settings, bulk=True).libpq
    conninfo = make_conninfo(
        host="127.0.0.1",
        **endpoint,
        dbname=database,
        user=owner,
        sslmode="verify-full",
        sslrootcert=ca,
        **{name: str(value) for name, value in limits.items()},
    )
    _print(
        f"Copie sur 127.0.0.1:{port} ; mot de passe de {owner} : celui d'alors.\n"
        f"  psql {shlex.quote(conninfo)}\n« invoke restore.drop » la supprime."
    )


def _print(text: str) -> None:
    """Print text without markup or wrapping, so that names and commands can be copied."""
    console.print(plain(text), soft_wrap=True, emoji=False)


def _report_impact(slots: list[str]) -> None:
    _print("Ses sessions seront coupées, à la fin ; les autres bases continuent.")
    if slots:
        _print(
            f"Ses slots logiques ({', '.join(slots)}) restent à l'état d'aujourd'hui : leurs "
            "consommateurs devront tout recopier."
        )


def _confirm_base(name: str, to: str, slots: list[str], *, agreed: bool = False) -> None:
    _print(
        f"La base « {name} » revient au {to}. Ce qui y a été écrit depuis la quitte, jusqu'aux "
        "écritures faites pendant cette commande ; si elle existe, elle reste sous un autre nom."
    )
    _report_impact(slots)
    # This phrase differs from the whole cluster's, so a script with an empty --base is refused.
    sentence = f"ramener {name} au {to}"
    if not agreed:
        confirm(f"Tapez « {sentence} » : ", sentence, "Rien n'a été remplacé.")


def _report_kept(swap: Swap) -> None:
    """Print the last kept state of the database, and how to revert to it or drop it."""
    from citadelle.databases import kept_databases
    from citadelle.recovery.restore.one_database import read_properties

    _print(f"« {swap.database.name} » est en service.")
    recorded = kept_databases.read(swap.topology, swap.leader)
    kept = [name for name in swap.kept() if name in recorded]
    if kept:
        name = kept[-1]
        _print(
            f"Dernier état gardé, fermé aux applications : « {name} ».\n"
            f"  y revenir :   invoke restore.back {shlex.quote(name)}\n"
            f"  le supprimer : invoke db.drop {shlex.quote(name)}"
        )
    here = read_properties(swap.ask, swap.database.name).get("slots", [])
    for slot in (slot.name for slot in swap.database.slots if slot.name not in here):
        _print(
            f"Le slot {slot} ne suit pas cette base : « invoke db.slot {slot} --drop », puis "
            "« invoke up » le refait."
        )


@task(
    name="back",
    positional=["kept"],
    help={
        "kept": "L'état gardé : NOM_avant_DATE_HEURE.",
        "yes": "Ne pas demander de confirmation.",
    },
)
def restore_back(_c: Context, kept: str, yes: bool = False) -> None:
    """Rendre à une base l'état qu'« invoke restore --base » a gardé, en gardant l'actuel."""
    from citadelle.recovery.restore import one_database

    def confirmed(name: str, slots: list[str]) -> None:
        _print(f"« {kept} » redevient « {name} », dont l'état actuel est gardé sous un autre nom.")
        _report_impact(slots)
        if not yes:
            confirm(f"Tapez le nom de la base ({name}) : ", name, "Rien n'a été remplacé.")

    with handle_errors("la même commande reprend"), cluster_lock("restore.back"):
        _report_kept(one_database.revert(available_cluster(), kept, confirmed))


def _confirm(cluster: Cluster, to: str, *, agreed: bool = False) -> None:
    """Explain what a whole-cluster restore discards, and ask for the confirmation phrase."""
    console.print(
        f"Toutes les données de « {cluster.name} » reviennent au {to}. Ce qui a été écrit depuis "
        "quitte le cluster, et reste de côté jusqu'à « invoke restore.forget »."
    )
    _report_side_effects(cluster)
    sentence = f"revenir au {to}"
    if not agreed:
        confirm(f"Tapez « {sentence} » : ", sentence, "Rien n'a été remplacé.")


def _report_side_effects(cluster: Cluster) -> None:
    if slots := ", ".join(slot.name for slot in cluster.settings.catalog.slots):
        _print(
            f"Les slots logiques ({slots}) seront perdus : leurs consommateurs devront tout "
            "recopier, après « invoke db.slot NOM --drop » et « invoke up »."
        )
    if cluster.settings.catalog.having("pg_cron"):
        _print(
            "Les tâches pg_cron restaurées reprendront aussitôt. Pour l'éviter, appliquez d'abord "
            "cron.launch_active_jobs=off (PG_SETTINGS)."
        )


@task(name="cancel", help=YES)
def restore_cancel(_c: Context, yes: bool = False) -> None:
    """Renoncer à une restauration inachevée : les données d'avant reviennent."""
    from citadelle.recovery.restore import in_place

    with handle_errors("la même commande reprend"), cluster_lock("restore.cancel"):
        confirm_on_terminal("Ce qui est déjà restauré sera effacé.", yes=yes)
        console.print(in_place.cancel(available_cluster(), Steps()))


@task(name="forget", help={"yes": "Ne pas demander de confirmation."})
def restore_forget(_c: Context, yes: bool = False) -> None:
    """Supprimer les données d'avant la dernière restauration."""
    from citadelle.recovery.restore import in_place

    with handle_errors(), cluster_lock("restore.forget"):
        cluster = available_cluster()
        if not yes:
            asked = f"Tapez le nom du cluster ({cluster.name}) : "
            confirm(asked, cluster.name, "Rien n'a été supprimé.")
        in_place.forget_former(cluster)


@task(name="restore")
def drill_restore(_c: Context) -> None:
    """Restaurer la dernière sauvegarde à part, pour voir ; code 1 si elle ne rend pas tout.

    Mesure la perte et la durée : reports/restauration.html.
    """
    from citadelle.lab import restore_drill

    with handle_errors("rien n'en reste"), cluster_lock("drill.restore"):
        cluster = available_cluster()
        drill = restore_drill.run(cluster, Steps())
        restore_drill.write_report(cluster, drill)
        warn(*drill.problems)
        console.print(
            f"{quantity(drill.acknowledged, 'écriture acquittée')} avant le moment choisi ; perte "
            f"{decimal(drill.loss_seconds)} s ; de nouveau en service en "
            f"{duration(drill.serving_seconds)}. Rapport : reports/restauration.html"
        )
        if drill.problems:
            raise Exit("", code=1)


@task(name="drop", help=YES)
def restore_drop(_c: Context, yes: bool = False) -> None:
    """Supprimer la copie restaurée à côté du cluster."""
    from citadelle.clients import locks
    from citadelle.recovery.restore import dump_copy, one_database, side_copy

    with handle_errors(), cluster_lock("restore.drop"):
        cluster = available_cluster()
        confirm_on_terminal("La copie restaurée sera supprimée, et ses sessions coupées.", yes=yes)
        with Steps().step("Copie supprimée"):
            side_copy.drop(cluster)
            # A running dump removes its own copy.
            with ignoring(BusyError), locks.holding(DUMP_COPY):
                dump_copy.copy_of(cluster).remove()
            one_database.drop_staging(cluster)
