"""The tasks for failures that the cluster does not repair by itself (docs/depannage.md)."""

from __future__ import annotations

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, printable, warn
from citadelle.commands import shared
from citadelle.commands.dr import CONFIRM, YES
from citadelle.commands.shared import (
    available_cluster,
    cluster_lock,
    current_cluster,
    handle_errors,
)
from citadelle.shared.etcd_keys import QUARANTINE

AGAIN = "relancez la même commande"


@task(name="rebuild", help={"node": "Réplica ou membre d'etcd : pg2, etcd3...", "yes": YES})
def node_rebuild(_c: Context, node: str, yes: bool = False) -> None:
    """Effacer un réplica ou un membre d'etcd, et le recopier des autres.

    Refusé pour le primaire, ou si les autres n'ont pas tout. Exemple : invoke node.rebuild pg2
    """
    from citadelle.clients import etcd
    from citadelle.recovery.repair import rebuild

    def confirmed() -> None:
        if node in cluster.pg and QUARANTINE + node in etcd.read_keys(cluster).texts:
            warn(f"{node} peut avoir la seule copie d'écritures acquittées.")
        if node in cluster.pg and cluster.settings.synchronous_strict == "oui":
            warn("SYNCHRONOUS_STRICT : sans autre réplica, les commits attendront cette copie.")
        if not yes:
            asked = f"Les données de {node} seront effacées. Tapez son nom : "
            shared.confirm(asked, node, "Rien n'a été touché.")

    with handle_errors(AGAIN), cluster_lock("node.rebuild"):
        cluster = available_cluster()
        rebuild.run(cluster, node, confirmed, Steps())
        console.print(f"{node} est de nouveau en service.")


@task(
    name="repair",
    help={
        "reset": "Effacer tous les membres et repartir à neuf ; coupe le service.",
        "yes": YES,
        "force": "Avec --reset : appliquer les fichiers de ce poste, même s'ils diffèrent.",
    },
)
def etcd_repair(_c: Context, reset: bool = False, yes: bool = False, force: bool = False) -> None:
    """Rendre sa place à un etcd plein (NOSPACE), sans coupure."""
    from citadelle.apply import finishing
    from citadelle.recovery.repair import etcd_repair as etcd_repair_

    def confirmed(what: str) -> None:
        console.print(what, markup=False)
        if not yes:
            shared.confirm("Tapez le nom du cluster : ", cluster.name, "Rien n'a été effacé.")

    def foreign(keys: list[str]) -> None:
        shown = ", ".join(printable(key[:60]) for key in keys[:3])
        confirmed(f"Clés qui ne sont pas au cluster, à supprimer : {len(keys)} ({shown}…).")

    with handle_errors(AGAIN), cluster_lock("etcd.repair --reset" if reset else "etcd.repair"):
        cluster = current_cluster() if reset else available_cluster()
        if reset:
            warning = "Le service sera coupé, et etcd effacé."
            shared.settle_records(cluster)
            steps = etcd_repair_.reset(cluster, lambda: confirmed(warning), force=force)
            finishing.show_summary(cluster, steps)
        else:
            etcd_repair_.reclaim_space(cluster, foreign, Steps())


@task(
    help={
        "plan": "Dire qui serait promu et la perte, sans rien changer.",
        "confirm": CONFIRM,
        "without_archive": "Ne pas rejouer d'abord le WAL du dépôt.",
    }
)
def failover(
    _c: Context, plan: bool = False, confirm: str = "", without_archive: bool = False
) -> None:
    """Promouvoir de force le survivant le plus avancé ; perte possible.

    Quand le primaire est perdu sans réplica synchrone. Exemple : invoke failover --plan
    """
    from citadelle.clients import etcd
    from citadelle.databases import slots
    from citadelle.observe import diagnosis
    from citadelle.recovery.repair import failover as failover_

    with handle_errors("« invoke status » dit s'il y a un primaire"):
        cluster = current_cluster()
        found = failover_.prepare(cluster)
        failover_.show(found)
        slots.announce_invalidation(cluster.topology)
        if plan:
            console.print(f'Pour le faire : invoke failover --confirm "{found.sentence}"')
            return
        if (confirm or shared.ask(f"Tapez « {found.sentence} » : ")).strip() != found.sentence:
            raise CitadelleError(f"Attendu « {found.sentence} » : rien n'a été changé.")
        with cluster_lock("failover"):
            failover_.run(cluster, found, Steps(), archive=not without_archive)
        warn(*map(str, diagnosis.quarantined(cluster.topology, etcd.read_keys(cluster))))
