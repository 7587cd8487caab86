"""The task that adds a database, and its steps that other tasks share."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain
from citadelle.commands.shared import (
    available_cluster,
    cluster_lock,
    handle_errors,
)

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster


@task(
    name="add",
    positional=["name"],
    iterable=["extension"],
    help={
        "name": "Son nom.",
        "owner": "Son rôle ; sinon, un rôle de son nom.",
        "locale": "Ordre de tri : fr-FR, C… ; sinon APP_LOCALE.",
        "encoding": "Jeu de caractères ; sinon UTF8.",
        "extension": "Une extension à y créer ; se répète.",
        "pool_mode": "Par PgBouncer : transaction, ou session.",
        "pool_size": "Connexions réservées sur chaque PgBouncer ; sinon, selon la demande.",
        "lc_collate": "Au lieu de --locale, le tri de la libc d'un ancien serveur : en_US.UTF-8…",
    },
)
def db_add(
    _c: Context,
    name: str,
    owner: str = "",
    locale: str = "",
    encoding: str = "",
    extension: list[str] | None = None,
    pool_mode: str = "",
    pool_size: str = "",
    lc_collate: str = "",
) -> None:
    """Ajouter une base et son rôle à databases.yml, et les créer sans rien redémarrer.

    Exemple : invoke db.add synapse --locale C
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import accounts
    from citadelle.model.parsing import variables

    with (
        handle_errors("la même commande reprend où elle en était"),
        cluster_lock("db.add", valid_name(name)),
    ):
        wanted = [word for words in extension or () for word in variables.listed(words)]
        keys = {"owner": owner, "locale": locale, "encoding": encoding, "extensions": wanted}
        keys |= {"pool_mode": pool_mode, "pool_size": pool_size, "lc_collate": lc_collate}
        cluster = declare(available_cluster(), name := valid_name(name), keys)
        role = cluster.settings.databases[name]
        if accounts.was_opened(cluster.topology, Patroni(cluster).require_leader(), role):
            new = "« invoke db.password » en donne un autre"
            console.print(plain(f"« {role} » existe déjà, et garde son mot de passe ; {new}."))
        else:
            give_password(cluster, name, role)


def valid_name(name: str) -> str:
    """Return the name as databases.yml spells it; raise CitadelleError if it is invalid."""
    from citadelle.model.catalog import catalog_file

    try:
        return catalog_file.name(name)
    except ValueError as problem:
        raise CitadelleError(f"{problem}.") from None


def declare(cluster: Cluster, name: str, keys: Mapping[str, object]) -> Cluster:
    """Add a database to databases.yml unless it is already declared identically, and create it."""
    from citadelle.apply import executor
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.plan import planner
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import declared, kept_databases, state
    from citadelle.model import catalog_edit
    from citadelle.model.catalog import FILE
    from citadelle.model.parsing.variables import WORKLOAD_DATABASES

    given = {key: value for key, value in keys.items() if value}
    if name in WORKLOAD_DATABASES:
        raise CitadelleError(f"« {name} » est réservé à la charge mixte : prenez un autre nom.")
    leader = Patroni(cluster).require_writable_leader()
    if name not in cluster.settings.databases:
        future = catalog_edit.added(cluster, name, given)[1]
        found = declared.observe(cluster.topology, leader)
        if name in found.databases:
            kept_databases.refuse_returned(cluster.topology, leader, name)
        if "owner" not in given and name in found.roles and name not in found.databases:
            raise CitadelleError(
                f"PostgreSQL a déjà un rôle « {name} » : --owner dit à qui sera cette base."
            )
        if future.settings.catalog.having("pg_cron") != cluster.settings.catalog.having("pg_cron"):
            raise CitadelleError(f"pg_cron demande un redémarrage : {FILE}, puis « invoke up ».")
        with Steps().step(f"Déclaration de « {plain(name)} »"):
            declared.check(future.topology, leader)
            # Do not apply unrelated pending changes: they might restart every node.
            planner.refuse_pending(cluster, online=True)
        cluster = catalog_edit.add(cluster, name, given)
    elif given and catalog_edit.entry(name, given) not in cluster.settings.declared.databases:
        raise CitadelleError(f"« {name} » est déjà déclarée : changez {FILE}, puis « invoke up ».")
    executor.apply_online(OperationContext(cluster))
    found = declared.observe(cluster.topology, leader)
    if name not in found.databases:
        raise CitadelleError("\n".join(state.lost(cluster.settings, found)))
    return cluster


def give_password(cluster: Cluster, name: str, role: str, suffix: str = "") -> None:
    """Generate a password and show it once; only PostgreSQL keeps a verifier of it.

    ``suffix`` selects one of PgBouncer's entries for the database.
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import accounts, listing
    from citadelle.model import env

    password, s = env.generate_secret(), cluster.settings
    accounts.set_password(cluster.topology, Patroni(cluster).require_leader(), role, password)
    urls = {way: one["libpq"] for way, one in listing.addresses(cluster, name, role).items()}
    lines = [
        f"Base : {name}, utilisateur : {role}",
        f"Mot de passe, montré cette seule fois : {password}",
    ]
    own = urls[f"pooled{suffix}"]
    if s.catalog.database(name).pool_mode == "session":
        lines += [own]
    else:
        where = ", sur les réplicas" if suffix else ""
        lines += [
            urls["session"],
            f"En mode transaction{where}, si le logiciel s'y prête (docs/connexion.md) :",
            own,
        ]
    if s.pooling != "strict":
        lines += ["Sans PgBouncer :", urls["ro" if suffix else "rw"]]
    lines += [
        "Ces adresses sont celles de libpq. Pour JDBC, asyncpg, node-postgres, pgx ou un long "
        "COPY, voyez « invoke db.show --help »."
    ]
    console.print(plain("\n".join(lines)), soft_wrap=True, highlight=False)
