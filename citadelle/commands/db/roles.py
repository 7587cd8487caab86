"""The task that shows what a role owns, and drops it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, printable
from citadelle.commands.db.manage import valid_name
from citadelle.commands.shared import available_cluster, cluster_lock, confirm, handle_errors

if TYPE_CHECKING:
    from citadelle.databases.role_removal import Removal
    from citadelle.model.cluster import Cluster


@task(
    name="role",
    positional=["name"],
    help={
        "name": "Son nom.",
        "drop": "Le supprimer : ses objets passent au propriétaire de chaque base.",
        "yes": "Ne pas demander de confirmation.",
    },
)
def db_role(_c: Context, name: str, drop: bool = False, yes: bool = False) -> None:
    """Dire ce qu'un rôle possède, ou le supprimer sans effacer aucune donnée.

    Exemple : invoke db.role marie.dupont --drop
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import role_removal

    with (
        handle_errors("la même commande finit la suppression"),
        cluster_lock("db.role --drop", when=drop),
    ):
        cluster = available_cluster()
        name = valid_name(name.removeprefix("+"))
        leader = Patroni(cluster).require_leader()
        removal = role_removal.plan(cluster.topology, leader, name)
        for line in role_removal.describe(removal):
            console.print(plain(printable(line)), soft_wrap=True)
        if drop:
            _drop(cluster, removal, ask=not yes)


def _drop(cluster: Cluster, removal: Removal, *, ask: bool) -> None:
    from citadelle.apply import executor
    from citadelle.apply.components import withdrawn_sessions
    from citadelle.apply.degraded import withdrawn_access
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.plan import planner
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import declared, role_removal, state
    from citadelle.model import catalog_edit

    name = removal.name
    if removal.obstacles:
        raise CitadelleError("\n  ".join((f"« {name} » reste, car :", *removal.obstacles)))
    listed = any(role.name == name for role in cluster.settings.declared.roles)
    if listed:
        catalog_edit.without_role(cluster, name)
        planner.refuse_pending(cluster, online=True)
    Patroni(cluster).require_writable_leader()
    if ask:
        confirm(f"Tapez « {name} » pour le supprimer : ", name, "Rien n'a été supprimé.")
    if listed:
        cluster = catalog_edit.remove_role(cluster, name)
    leader = Patroni(cluster).require_leader()
    if (state.ROLE, name) in declared.observe(cluster.topology, leader).applied:
        executor.apply_online(OperationContext(cluster))
    with Steps().step(f"Suppression de « {plain(name)} »") as report:
        role_removal.drop(cluster.topology, leader, removal, report)
        withdrawn_sessions.end(cluster.topology, leader)
        withdrawn_access.outdate_replicas(cluster.topology, leader)
    if name in declared.observe(cluster.topology, leader).roles:
        raise CitadelleError(f"« {name} » est encore là : relancez la commande.")
    console.print(plain(f"« {name} » n'existe plus."))
