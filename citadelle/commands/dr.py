"""The `dr.*` tasks that promote the remote site and fail back, and the failure drills."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.progress import Steps, console, plain, warn
from citadelle.commands.options import IntOption
from citadelle.commands.shared import (
    FAULTS_ADVICE,
    UNLOGGED_HELP,
    ask,
    cluster_lock,
    confirm,
    current_cluster,
    handle_errors,
    require_one_machine,
    require_unchanged,
)

if TYPE_CHECKING:
    from citadelle.recovery.dr.promote import Ask

YES = "Ne pas demander de confirmation."
RESUME = "la même commande reprend où elle en était"
CONFIRM = "Phrase de confirmation, pour un script ; demandée au clavier sinon."


def _ask(given: str) -> Ask:
    """Return a prompt that answers with the --confirm value, or else reads the keyboard."""

    def typed(sentence: str) -> str:
        return given or ask(f"Tapez « {sentence} » : ")

    return typed


@task(
    help={
        "node": "PostgreSQL à promouvoir ; celui du site distant sinon.",
        "plan": "Regarder et dire ce qui se passerait, sans rien changer.",
        "confirm": CONFIRM,
        "although_alive": "Passer outre un centre préféré qui répond encore.",
    }
)
def promote(
    _c: Context,
    node: str = "",
    plan: bool = False,
    confirm: str = "",
    although_alive: bool = False,
) -> None:
    """Promouvoir le site distant après la perte du centre préféré.

    Montre d'abord ce qui est connu et la perte possible ; refuse si le centre préféré vit.
    Exemple : invoke dr.promote --plan
    """
    from citadelle.recovery.dr import promote as promote_
    from citadelle.recovery.dr import takeover_plan

    with handle_errors(RESUME):
        cluster = current_cluster()
        node = node or takeover_plan.default_candidate(cluster.topology)
        if plan:
            found = promote_.prepare(cluster, node)
            takeover_plan.show(found)
            for reason in (*found.blockers, *found.living):
                console.print(f"[red]✘[/] {plain(reason)}")
            if found.blockers or found.living:
                raise Exit("", code=1)
            return
        with cluster_lock("dr.promote"):
            promote_.show(
                promote_.run(cluster, Steps(), node, _ask(confirm), although_alive=although_alive)
            )


@task(
    help={
        "confirm": CONFIRM,
        "rebuild": "Recopier un PostgreSQL sur lequel pg_rewind échoue.",
        **UNLOGGED_HELP,
        "discard_writes": "Effacer les écritures non répliquées sans en garder de copie.",
    }
)
def failback(
    _c: Context,
    confirm: str = "",
    rebuild: bool = False,
    discard_unlogged: bool = False,
    discard_writes: bool = False,
) -> None:
    """Réintégrer le centre perdu, puis lui rendre le primaire.

    Ses écritures non répliquées sont copiées à part, puis ses PostgreSQL passent par pg_rewind.
    Exemple : invoke dr.failback
    """
    from citadelle.apply.plan import planner
    from citadelle.observe import status
    from citadelle.recovery.dr import failback as failback_

    with handle_errors(RESUME), cluster_lock("dr.failback"):
        cluster = current_cluster()
        outcome = failback_.run(
            cluster,
            Steps(),
            _ask(confirm),
            rebuild=rebuild,
            discard_unlogged=discard_unlogged,
            discard_writes=discard_writes,
        )
        failback_.show(outcome)
        warn(*planner.pending(cluster, status.health(cluster))[0])


def _drill(task_name: str, yes: bool, runs: int = 1, *, discard_unlogged: bool) -> None:
    """Show a drill's plan, get it confirmed, run it and report the outcome."""
    from citadelle.lab.faults import command, drills

    with handle_errors():
        fault = drills.BY_TASK[task_name]
        cluster = current_cluster()
        if fault is drills.LINK:
            require_one_machine(cluster, FAULTS_ADVICE)
        drills.show(cluster.topology, fault, runs)
        asked = f"Exercice sur « {cluster.name} ». Tapez son nom : "
        if not yes:
            confirm(asked, cluster.name, "Rien n'a été provoqué.")
        with cluster_lock(task_name):
            require_unchanged(cluster)
            command.check_unlogged(cluster, [fault], accepted=discard_unlogged)
            survived = command.play(cluster, [fault], runs, None)
        if not survived:
            raise Exit("L'exercice n'a pas été tenu (voir ci-dessus).", code=1)


@task(name="remote", help={"yes": YES, **UNLOGGED_HELP})
def drill_remote(_c: Context, yes: bool = False, discard_unlogged: bool = False) -> None:
    """Exercice : perdre le site distant sous charge."""
    _drill("drill.remote", yes, discard_unlogged=discard_unlogged)


@task(name="node", help={"yes": YES, "runs": "Nombre d'essais.", **UNLOGGED_HELP})
def drill_node(
    _c: Context, yes: bool = False, runs: int = IntOption(1), discard_unlogged: bool = False
) -> None:
    """Exercice : perdre le primaire ; l'autre nœud du centre prend le relais.

    Exemple : invoke drill.node --runs 10
    """
    _drill("drill.node", yes, runs, discard_unlogged=discard_unlogged)


@task(name="link", help={"yes": YES, **UNLOGGED_HELP})
def drill_link(_c: Context, yes: bool = False, discard_unlogged: bool = False) -> None:
    """Exercice : couper le lien entre les centres sous charge."""
    _drill("drill.link", yes, discard_unlogged=discard_unlogged)


@task(name="site", help={"yes": YES, **UNLOGGED_HELP})
def drill_site(_c: Context, yes: bool = False, discard_unlogged: bool = False) -> None:
    """Exercice : perdre le centre préféré, promouvoir le distant, revenir."""
    _drill("drill.site", yes, discard_unlogged=discard_unlogged)
