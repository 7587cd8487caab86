"""The `upgrade` task: rehearse, run, keep or roll back a major upgrade of PostgreSQL."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.numbers import duration
from citadelle.base.progress import Steps, console
from citadelle.commands.shared import (
    UNLOGGED_HELP,
    cluster_lock,
    confirm,
    confirm_on_terminal,
    confirm_outage,
    current_cluster,
    handle_errors,
    is_attended,
)

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster


def _confirm(cluster: Cluster, *, back: bool, yes: bool) -> None:
    """Explain what is lost and ask for confirmation, unless a rollback is being resumed."""
    from citadelle.observe.operations import upgrade_state
    from citadelle.observe.operations.upgrade_state import Stage
    from citadelle.recovery.access import report, snapshot

    change = upgrade_state.load(cluster.home)
    if change is None or change.stage in (Stage.BACK, Stage.UNDONE):
        return
    since = duration((datetime.now(UTC) - change.moment).total_seconds())
    if back:
        today = snapshot.latest(cluster, change.kept, change.moment.timestamp())
        report.show(report.forecast(cluster, change.moment, today))
        sentence = f"revenir à {change.before}"
        warning = (
            f"Les données reviennent à PostgreSQL {change.before}, telles qu'elles étaient il y a "
            f"{since}. Tout ce qui a été écrit depuis est perdu."
        )
    else:
        sentence = f"garder {change.to}"
        warning = f"Plus de retour possible à PostgreSQL {change.before}, quitté il y a {since}."
    console.print(warning)
    if not yes:
        confirm(f"Tapez « {sentence} » : ", sentence, "Rien n'a été touché.")


def _accept_closure(announcement: str, *, yes: bool) -> None:
    """Announce the databases that stay closed; a script has already accepted an outage."""
    confirm_outage(announcement, yes=yes or not is_attended())


@task(
    name="upgrade",
    help={
        "to": "Version majeure voulue, par exemple 18.",
        "rehearse": "Sur une copie de la dernière sauvegarde : durées, index, erreurs.",
        "keep": "Garder la nouvelle version : supprimer les données d'avant, après confirmation.",
        "back": "Revenir aux données d'avant, après confirmation.",
        "yes": "Ne pas demander de confirmation.",
        **UNLOGGED_HELP,
    },
)
def upgrade(
    _c: Context,
    to: str = "",
    rehearse: bool = False,
    keep: bool = False,
    back: bool = False,
    yes: bool = False,
    discard_unlogged: bool = False,
) -> None:
    """Changer de version majeure de PostgreSQL ; les sessions directes sont coupées.

    Exemples : invoke upgrade --to 18 --rehearse
    invoke upgrade --to 18
    """
    from citadelle.apply import finishing
    from citadelle.observe import operations
    from citadelle.recovery.upgrade import upgrade as upgrade_

    if sum(map(bool, (to, keep, back))) != 1 or (rehearse and not to):
        raise Exit("Choisissez : --to VERSION [--rehearse], --keep ou --back.", code=2)
    if to:
        command = "upgrade --rehearse" if rehearse else "upgrade"
    else:
        command = "upgrade --back" if back else "upgrade --keep"
    with handle_errors("la même commande reprend où elle en était"), cluster_lock(command):
        cluster = current_cluster()
        steps = Steps()
        operations.check(cluster, operations.Step.UPGRADE)
        if rehearse:
            upgrade_.show_rehearsal(upgrade_.rehearse(cluster, to, steps))
        elif to:
            confirm_on_terminal(
                f"PostgreSQL s'arrêtera pour passer en version {to}, et coupera ses sessions.",
                yes=yes,
            )
            upgrade_.run(cluster, to, steps, partial(_accept_closure, yes=yes))
        elif back:
            _confirm(cluster, back=True, yes=yes)
            upgrade_.roll_back(cluster, steps, discard_unlogged=discard_unlogged)
        else:
            _confirm(cluster, back=False, yes=yes)
            change = upgrade_.keep(cluster)
            console.print(f"{change.kept} : données de PostgreSQL {change.before} supprimées.")
        if (to and not rehearse) or back:
            finishing.show_summary(current_cluster(), steps)
