"""The lifecycle and status tasks: env, build, start, down, destroy, status, doctor and others."""

from __future__ import annotations

import contextlib
import sys
import time
from dataclasses import replace
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.base.workspace import home
from citadelle.commands.shared import (
    JSON,
    UNLOGGED_HELP,
    YES,
    available_cluster,
    cluster_lock,
    complete_env,
    confirm,
    confirm_on_terminal,
    confirm_outage,
    create_env,
    current_cluster,
    handle_errors,
    messages_to_stderr,
    write_json,
)

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster
    from citadelle.observe.snapshot import Status


@task(name="env")
def env_(_c: Context) -> None:
    """Créer .env et machines.yml, ou les mettre à jour.

    Le dossier d'une version antérieure est converti. À un .env existant s'ajoutent à la fin les
    variables qui lui manquent, secrets tirés au hasard.
    """
    from citadelle.model import env

    with handle_errors(), cluster_lock("env"):
        if env.create_inventory(home()):
            console.print("machines.yml créé : les machines et leurs nœuds. Relisez-le.")
        if create_env():
            console.print(".env créé (mode 0600), secrets tirés au hasard. Relisez-le.")
        elif not complete_env():
            console.print(".env est à jour.")
        current_cluster()


@task
def build(_c: Context) -> None:
    """Construire les images absentes et montrer leur taille."""
    from citadelle import pki
    from citadelle.clients import engine
    from citadelle.deploy import images
    from citadelle.deploy.images import image_build
    from citadelle.observe import show

    with handle_errors(), cluster_lock("build"):
        cluster = current_cluster()
        engine.require()
        pki.require(cluster)
        image_build.build(cluster, Steps(), *images.STAGES)
        console.print(show.images(images.sizes(cluster.topology)))


@task
def start(_c: Context) -> None:
    """Relancer ce que Docker n'a pas su relancer en redémarrant.

    Après un redémarrage de la machine ; rien d'autre ne change, et ce que quelqu'un a arrêté le
    reste : code 1 alors. Inutile après « invoke machines.prepare ».
    """
    from citadelle.apply.procedures import restart_stopped

    with handle_errors(), cluster_lock("start"):
        if left := restart_stopped.start(current_cluster(), Steps()):
            console.print(f"[red]✘[/] Arrêtés, laissés : {', '.join(left)} (« invoke up »).")
            raise Exit("", code=1)


@task(help=YES)
def down(_c: Context, yes: bool = False) -> None:
    """Arrêter le cluster ; les données restent."""
    from citadelle.apply.components import teardown

    with handle_errors(), cluster_lock("down"):
        cluster = current_cluster()
        confirm_on_terminal(f"« {cluster.name} » s'arrêtera, et coupera ses clients.", yes=yes)
        with Steps().step("Arrêt"):
            teardown.down(cluster)


@task(
    help={
        "yes": "Ne pas demander de confirmation.",
        "images": "Supprimer aussi les images du cluster.",
        "ca": "Empreinte de l'autorité du cluster visé, si ses certificats sont perdus.",
    }
)
def destroy(_c: Context, yes: bool = False, images: bool = False, ca: str = "") -> None:
    """Supprimer le cluster ET SES DONNÉES, après confirmation."""
    from citadelle import pki
    from citadelle.apply.components import teardown
    from citadelle.apply.record import workstation
    from citadelle.observe.operations import dr_state, upgrade_state

    with handle_errors(), cluster_lock("destroy"):
        cluster = current_cluster(namesake=True)  # objects are removed by CA fingerprint
        name, authority = cluster.name, ca or pki.fingerprint(cluster.home)
        if not yes:
            asked = f"Données et sauvegardes de « {name} » perdues. Tapez son nom : "
            confirm(asked, name, "Rien n'a été supprimé.")
        machines = cluster.topology.machines
        removed = teardown.destroy(name, authority, machines)
        if images:
            removed += teardown.remove_images(name, authority, machines)
        dr_state.forget(cluster.home)
        upgrade_state.forget(cluster.home)
        if not ca:
            workstation.forget(cluster.home)
        console.print(f"{quantity(len(removed), 'objet supprimé')}.")


@task(
    name="status",
    help={
        "json": "Écrire l'état en JSON (interface stable).",
        "watch": "Rafraîchir toutes les deux secondes jusqu'à Ctrl-C.",
    },
)
def status_(_c: Context, json: bool = False, watch: bool = False) -> None:
    """Montrer nœuds, rôles, retards, adresses ; code 1 si malsain."""
    from citadelle.commands import snapshot

    with handle_errors():
        if watch:
            _watch(current_cluster())
        seen = snapshot.take(available_cluster())
        _print_status(seen, as_json=json)
        if not seen.healthy:
            raise Exit("", code=1)


@task(
    help={
        **JSON,
        "report": "Écrire dans ce fichier une archive (tar.gz) pour qui vous aide.",
        "queries": "Lister les requêtes les plus coûteuses de tous les nœuds, sans leurs valeurs.",
        "space": "Dire quand chaque disque sera plein, et quelles tables ont de la place à rendre.",
    }
)
def doctor(
    _c: Context,
    json: bool = False,
    report: str | None = None,
    queries: bool = False,
    space: bool = False,
) -> None:
    """Dire quoi faire ensuite, le plus urgent d'abord, et pourquoi.

    Regarde l'état, les échéances, le primaire, chaque base et les poolers ; ne change rien.
    L'archive de --report n'a ni secret, ni SQL, ni donnée ; code 1 si elle est incomplète.
    """
    if sum((report is not None, queries, space)) > 1:
        raise Exit("erreur : --report, --queries et --space : choisissez l'un.", code=2)
    if report is not None:
        from citadelle.commands.support import command

        command.run(report, as_json=json)
        return
    if queries or space:
        from citadelle.commands import doctor_lists

        answer = doctor_lists.queries if queries else doctor_lists.space
        with handle_errors("rien n'a été changé"):
            answer(available_cluster(), as_json=json)
        return

    from citadelle.deploy import images
    from citadelle.machines import subnet
    from citadelle.model.finding import Code, coded
    from citadelle.observe import doctor as doctor_
    from citadelle.observe import doctor_facts, status

    with handle_errors():
        cluster = available_cluster()
        seen = status.observe(cluster)
        seen = replace(seen, operations=status.operations_in_progress(cluster, seen))
        if not seen.leader:
            why = [str(problem) for problem in seen.causes or seen.problems()]
            if not seen.causes:
                why.append("« invoke up » relance ce qui est arrêté.")
            why += map(str, seen.select(Code.FULL_DISK))
            why += [operation.message for operation in seen.operations]
            raise CitadelleError("\n  ".join(["Pas de primaire à examiner :", *why]))
        try:
            with messages_to_stderr(when=True), Steps().step("Examen des bases") as report_progress:
                facts = doctor_facts.read(cluster, seen.leader, report_progress)
            found = doctor_.advise(seen, facts)
        except CitadelleError as error:
            raise CitadelleError("\n".join(map(str, [*seen.causes, error]))) from None
        unkept = images.export_warnings(cluster) if cluster.topology.backup else ()
        found += coded(Code.BACKUP_COPIES, unkept)
        found += coded(Code.PLACEMENT, subnet.warnings(cluster, seen.silent))
        if json:
            write_json({"advice": [*map(doctor_.as_json, found)]})
        else:
            doctor_.show(found)


def _print_status(seen: Status, *, as_json: bool) -> None:
    from citadelle.observe import show

    if as_json:
        write_json(seen.as_json())
        return
    console.print(show.cluster(seen))
    warn(*seen.warnings())
    for problem in seen.summary():
        console.print(f"[red]✘[/] {plain(problem)}")


def _watch(cluster: Cluster) -> None:
    from rich.live import Live

    from citadelle.observe import show, status

    with contextlib.suppress(KeyboardInterrupt), Live(console=console) as live:
        while True:
            live.update(show.cluster(status.observe(cluster)))
            time.sleep(2)


@task(
    help={"node": "Nœud à redémarrer : etcd1, pg2, haproxy1, pgbouncer1...", **YES, **UNLOGGED_HELP}
)
def restart(_c: Context, node: str, yes: bool = False, discard_unlogged: bool = False) -> None:
    """Redémarrer un nœud et attendre qu'il serve de nouveau."""
    from citadelle.apply.procedures import restart as restart_
    from citadelle.apply.state import unlogged

    with handle_errors(), cluster_lock("restart"):
        cluster = available_cluster()
        before = restart_.prepare(cluster, node)
        if node == before.leader:
            unlogged.check(cluster, node, accepted=discard_unlogged)
        outage = restart_.outage(before, node)
        if outage and cluster.topology.absence.names:
            confirm_outage(outage, yes=yes)
        else:
            warn(*filter(None, [outage]))
            confirm_on_terminal(f"{node} redémarrera, et coupera ses clients.", yes=yes)
        with Steps().step(f"Redémarrage de {node}"):
            restart_.run(cluster, node, before)


@task(
    name="remove",
    help={
        "node": "Nœud à retirer : pg4, haproxy3...",
        "yes": "Ne pas demander de confirmation.",
        **UNLOGGED_HELP,
    },
)
def node_remove(_c: Context, node: str, yes: bool = False, discard_unlogged: bool = False) -> None:
    """Retirer un nœud ET SES DONNÉES, après confirmation.

    Retirez d'abord sa ligne de machines.yml. Refusé tant que quelque chose dépend de lui.
    """
    from citadelle.apply import finishing
    from citadelle.apply.procedures import leave

    def confirmed() -> None:
        if not yes:
            asked = f"Les données de {node} seront perdues. Tapez son nom : "
            confirm(asked, node, "Rien n'a été touché.")

    with handle_errors(), cluster_lock("node.remove"):
        cluster = current_cluster()
        steps = leave.remove(cluster, node, confirmed, discard_unlogged=discard_unlogged)
        finishing.show_summary(cluster, steps)


@task(help={"node": "Conteneur ; tous sinon.", "file": "Un seul fichier, par exemple patroni.yml."})
def render(_c: Context, node: str = "", file: str = "") -> None:
    """Montrer ce qu'un conteneur lira, secrets masqués."""
    from citadelle.apply.record import doubtful_values
    from citadelle.observe import show

    with handle_errors():
        cluster = current_cluster()
        doubtful_values.refuse_doubtful(cluster)
        sys.stdout.write(show.rendered(cluster, node, file))
