"""The `disks.*` tasks: list dedicated disks, delete old copies, accept a replaced disk."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.numbers import count
from citadelle.base.progress import console, plain, table, warn
from citadelle.commands.shared import YES, available_cluster, cluster_lock, confirm, handle_errors

if TYPE_CHECKING:
    from citadelle.clients.oneoff.disk_volumes import Store
    from citadelle.model.cluster import Cluster


def _stores(cluster: Cluster) -> list[Store]:
    from citadelle.clients.oneoff.disk_volumes import store

    return [store(cluster, machine) for machine in cluster.topology.reachable]


@task(name="list", default=True)
def disks_list(_c: Context) -> None:
    """Montrer le disque de chaque volume, et les anciennes copies."""
    from citadelle.apply.nodes import disk_moves
    from citadelle.deploy import disk_checks

    with handle_errors():
        cluster, numbers = available_cluster(), ("Mio", "Mio libres")
        warn(*cluster.topology.absence.silent.values())
        grid = table("Disques", "Volume", "Machine", "Disque", *numbers, numbers=numbers)
        for own in _stores(cluster):
            locations = own.locations()
            for volume in (*disk_checks.movable(cluster, own.machine), *disk_moves.leftovers(own)):
                if (place := locations.get(volume)) is None:
                    continue
                there = not place or volume in own.survey(place).folders
                sizes = [count(n >> 20) for n in own.measure(volume)] if there else ["absent", ""]
                grid.add_row(volume, own.machine.name, plain(place or "(Docker)"), *sizes)
        console.print(grid)


@task(name="forget", help=YES)
def disks_forget(_c: Context, yes: bool = False) -> None:
    """Supprimer les anciennes copies des volumes, et ce qui a été mis de côté."""
    from citadelle.apply.nodes import disk_moves
    from citadelle.backup import former_repositories
    from citadelle.recovery.dr import abandoned

    with handle_errors(), cluster_lock("disks.forget"):
        cluster = available_cluster()
        found = [name for own in _stores(cluster) for name in disk_moves.leftovers(own)]
        failed_back = abandoned.copies(cluster)
        found += [f"les écritures non répliquées que garde {node}" for node in failed_back]
        if not found:
            console.print("Aucune ancienne copie.")
            return
        warn(
            *(
                f"{former.name} a des sauvegardes et des archives que le dépôt en service n'a pas."
                for former in former_repositories.find(cluster)
            )
        )
        if not yes:
            asked = f"{', '.join(found)} : à supprimer. Tapez le nom du cluster : "
            confirm(asked, cluster.name, "Rien n'a été supprimé.")
        disk_moves.forget(cluster)
        for node in failed_back:
            abandoned.forget(cluster, node)
        console.print(f"Supprimé : {', '.join(found)}.")


@task(name="accept", help={"node": "Nœud dont un disque a changé : pg2, backup1...", **YES})
def disks_accept(_c: Context, node: str, yes: bool = False) -> None:
    """Accepter tel quel le disque remplacé ou retrouvé d'un nœud.

    Un disque neuf : le nœud repart vide. Un disque qui a déjà ses données : il les reprend.
    """
    from citadelle.apply.components import lifecycle
    from citadelle.apply.nodes import disk_moves

    def confirmed(lines: list[str]) -> None:
        console.print(plain("\n".join(lines)), soft_wrap=True)
        if not yes:
            confirm("Tapez le nom du nœud : ", node, "Rien n'a été touché.")

    with handle_errors(), cluster_lock("disks.accept"):
        cluster = available_cluster()
        lifecycle.require_known(cluster.topology, node)
        disk_moves.accept(cluster, node, confirmed)
        console.print("« invoke up » le démarre.")
