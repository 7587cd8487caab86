"""The task that adds or updates an extension."""

from __future__ import annotations

from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain, printable
from citadelle.commands.db.manage import valid_name
from citadelle.commands.shared import (
    available_cluster,
    cluster_lock,
    handle_errors,
)

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster


@task(
    name="extension",
    positional=["name"],
    help={
        "name": "Son nom, par exemple vector.",
        "base": "La base ; sans elle, la commande liste les extensions disponibles.",
        "schema": "Son schéma ; sinon public.",
        "update": "La porter à la version de l'image ; sans --base, dans toutes les bases.",
    },
)
def db_extension(
    _c: Context, name: str, base: str = "", schema: str = "", update: bool = False
) -> None:
    """Ajouter à une base une extension et celles qu'elle requiert, ou la mettre à jour.

    Exemple : invoke db.extension vector --base app
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import extensions
    from citadelle.model.catalog import FILE, Extension

    lock = (
        cluster_lock("db.extension", base)
        if base
        else cluster_lock("db.extension --update", when=update)
    )
    with handle_errors(), lock:
        cluster = available_cluster()
        leader, s = Patroni(cluster).require_leader(), cluster.settings
        if update or base:
            Patroni(cluster).require_writable_leader()
        if update:
            _update_extension(cluster, leader, name, base, schema)
            return
        known = extensions.available(cluster.topology, leader)
        if not base:
            console.print(f"À créer par cette commande, avec --base : {', '.join(known)}.")
            return
        if base not in s.databases:
            raise CitadelleError(f"Pas une base : {base} (connues : {', '.join(s.databases)}).")
        if name not in known:
            raise CitadelleError(
                f"{name} n'est pas de celles-là : {', '.join(known)}. PG_EXTENSIONS, dans .env, "
                "ajoute celles de Debian."
            )
        if name == "pg_cron":
            raise CitadelleError(f"pg_cron demande un redémarrage : {FILE}, puis « invoke up ».")
        wanted = Extension(name, valid_name(schema) if schema else "")
        found = extensions.create(cluster.topology, leader, base, s.databases[base], [wanted])
        console.print(plain(f"{name} est dans le schéma « {found[name]} » de « {base} »."))


def _update_extension(cluster: Cluster, leader: str, name: str, base: str, schema: str) -> None:
    """Update an extension in one database or in all; a failure does not stop the others."""
    from citadelle.databases import every_database, extensions

    if schema:
        raise CitadelleError("--schema ne va pas avec --update : l'extension reste où elle est.")
    run = every_database.on_node(cluster.topology, leader)
    found = every_database.read(run, only=[base] if base else None)
    if not (found.outputs or found.unread):
        raise CitadelleError(f"Pas une base : {base} (voyez « invoke db.list »).")
    failures, installed = [*map(str, found.unread)], False
    for database in found.outputs:
        where = printable(f"Dans « {database} », {name}")
        try:
            versions = extensions.update(cluster.topology, leader, database, name)
        except CitadelleError as error:
            failures.append(f"{where} n'a pas été mise à jour : {error}")
            continue
        if versions:
            installed = True
            before, after = versions
            change = "est déjà en" if before == after else f"est passée de {before} à"
            console.print(plain(f"{where} {change} {after}."))
    if failures:
        raise CitadelleError("\n".join(failures))
    if not installed:
        raise CitadelleError(f"{name} n'est pas installée : ajoutez-la avec --base, sans --update.")
