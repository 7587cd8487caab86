"""The tasks that add a database, a password or an extension, manage a slot or run an import."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, printable
from citadelle.commands.shared import (
    YES,
    ask_secret,
    cluster_lock,
    confirm_on_terminal,
    current_cluster,
    handle_errors,
    warn,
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
        cluster = declare(current_cluster(), name := valid_name(name), keys)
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
    leader = Patroni(cluster).require_leader()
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


@task(
    name="password",
    positional=["name"],
    help={
        "name": "Sa base, ou un rôle de databases.yml.",
        "second": "À un second compte, qui a les mêmes droits : l'autre reste valable.",
        "reader": "À un compte qui lit toute la base et n'y écrit rien.",
        **YES,
    },
)
def db_password(
    _c: Context, name: str, second: bool = False, reader: bool = False, yes: bool = False
) -> None:
    """Donner un nouveau mot de passe à un rôle, à celui d'une base, ou à un autre compte.

    Sans coupure : --second, puis l'application change de compte, puis sans --second.
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import accounts, declared
    from citadelle.model.parsing.quoting import suffixed
    from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX

    # A reader gets its rights inside the database, which a load would replace.
    databases = [name] if reader else []
    with handle_errors(), cluster_lock("db.password", *map(valid_name, databases)):
        cluster = current_cluster()
        if second and reader:
            raise CitadelleError("--second ou --reader : un compte à la fois.")
        base, role = _account(cluster, valid_name(name), of_base=second or reader)
        leader = Patroni(cluster).require_leader()
        roles = declared.observe(cluster.topology, leader).roles
        if role not in roles:
            raise CitadelleError(f"« {role} » n'existe pas encore : « invoke up » le crée.")
        if second or reader:
            _require_free_name(cluster, role, second=second)
        account = (
            suffixed(role, SECOND_SUFFIX if second else READER_SUFFIX) if second or reader else role
        )
        if account in roles and accounts.was_opened(cluster.topology, leader, account):
            confirm_on_terminal(f"Le mot de passe actuel de « {account} » sera refusé.", yes=yes)
        if second:
            role = accounts.create_second_account(cluster.topology, leader, role)
        elif reader:
            role = accounts.create_reader_account(cluster.topology, leader, base)
        # A read-only account is given the replicas' URLs.
        give_password(cluster, base, role, "_ro" if reader else "")


def _require_free_name(cluster: Cluster, owner: str, *, second: bool) -> None:
    """Raise CitadelleError if a declared role has the name of this extra account of an owner."""
    from citadelle.model.catalog import FILE
    from citadelle.model.parsing.quoting import suffixed
    from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX

    name = suffixed(owner, SECOND_SUFFIX if second else READER_SUFFIX)
    if any(role.name == name for role in cluster.settings.catalog.roles):
        raise CitadelleError(
            f"« {name} » est un rôle à part, déclaré dans {FILE} : « invoke db.password » lui "
            "donne un mot de passe. Pour libérer ce nom, renommez ce rôle (ALTER ROLE … RENAME TO "
            f"…, puis dans {FILE})."
        )


def _account(cluster: Cluster, name: str, *, of_base: bool) -> tuple[str, str]:
    """Resolve a database or role name; return a database that the role may use, and the role."""
    from citadelle.model.catalog import FILE

    s = cluster.settings
    roles = {role.name: role for role in s.catalog.roles if not (role.group or of_base)}
    if name in roles and s.databases.get(name, name) != name:
        raise CitadelleError(f"« {name} » est une base et un autre rôle : renommez ce rôle.")
    if name not in s.databases | roles:
        known = ", ".join(s.databases | roles)
        raise CitadelleError(f"Pas une base, ni un compte : {name} (connus : {known}).")
    role = s.databases.get(name, name)
    if role == s.app_user and not of_base:
        raise CitadelleError(f"Le mot de passe de {role} se change dans .env (APP_PASSWORD).")
    if role in roles and not roles[role].login:
        raise CitadelleError(f"« {role} » est verrouillé : ôtez « login: non » de {FILE} d'abord.")
    if role in s.catalog.ldap_accounts:
        raise CitadelleError(f"Le mot de passe de « {role} » est celui de l'annuaire (ldap: oui).")
    entered = [name] if name in s.databases else [*s.catalog.profiles(roles[name])]
    entered += [s.app_database] if role in s.catalog.dba_accounts else []
    if not entered:
        raise CitadelleError(
            f"« {name} » n'entre dans aucune base : donnez-lui un profil ({FILE})."
        )
    return entered[0], role


@task(
    name="extension",
    positional=["name"],
    help={
        "name": "Son nom, par exemple vector.",
        "base": "La base ; sans elle, ce qu'il y a.",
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
        cluster = current_cluster()
        leader, s = Patroni(cluster).require_leader(), cluster.settings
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


@task(
    name="slot",
    positional=["name"],
    help={
        "name": "Son nom.",
        "drop": "Le supprimer : son consommateur devra tout recopier.",
        **YES,
    },
)
def db_slot(_c: Context, name: str, drop: bool = False, yes: bool = False) -> None:
    """Dire où en est un slot de réplication logique, ou le supprimer.

    Encore dans databases.yml, « invoke up » le recrée à l'instant présent.
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.clients.postgres import run_sql
    from citadelle.databases import declared, slots, state

    with handle_errors(), cluster_lock("db.slot --drop", when=drop):
        cluster = current_cluster()
        leader = Patroni(cluster).require_leader()
        found = declared.observe(cluster.topology, leader)
        if name not in found.slots and (state.SLOT, name) not in found.applied:
            known = ", ".join(found.slots) or "aucun"
            raise CitadelleError(f"Pas un slot logique : {name} (connus : {known}).")
        if drop:
            confirm_on_terminal(
                f"Sans le slot {name}, son consommateur devra tout recopier.", yes=yes
            )
            slots.drop(cluster.topology, leader, name)
            run_sql(cluster.topology, leader, declared.forget_sql((state.SLOT, name)))
        console.print(plain(slots.describe(cluster.topology, leader, name)), soft_wrap=True)


@task(
    name="import",
    positional=["name"],
    help={
        "name": "La base, ici : « invoke db.add » la crée.",
        "source": "Son nom là-bas, s'il est autre.",
        "finish": "L'application est arrêtée : prendre ses dernières écritures, et finir.",
        "abandon": "Ne plus suivre l'autre serveur ; ce qui est copié reste.",
        **YES,
    },
)
def db_import(
    _c: Context,
    name: str,
    source: str = "",
    finish: bool = False,
    abandon: bool = False,
    yes: bool = False,
) -> None:
    """Reprendre une base d'un autre PostgreSQL, qui sert jusqu'au dernier instant.

    Elle est copiée, puis suit chaque écriture. docs/migration.md dit comment la préparer.
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import comparison, imports

    with (
        handle_errors("une copie commencée continue, et la même commande la suit"),
        ExitStack() as lock,
    ):
        lock.enter_context(cluster_lock("db.import", name))
        cluster = current_cluster()
        if name not in cluster.settings.databases:
            known = ", ".join(cluster.settings.databases)
            raise CitadelleError(f"Pas une base : {name} (connues : {known}).")
        found = imports.Import(cluster, Patroni(cluster).require_leader(), name)
        if not found.known():
            if abandon or finish:
                raise CitadelleError(f"« {name} » ne suit aucun autre serveur.")
            if not cluster.settings.import_address:
                raise CitadelleError(
                    "Aucun chemin vers l'autre serveur : IMPORT_ADDRESS dans .env, puis "
                    "« invoke up »."
                )
            password = ask_secret(f"Mot de passe de « {imports.ACCOUNT} », là-bas : ")
            found.begin(source or name, password, warn)
        if abandon:
            confirm_on_terminal(f"« {name} » ne pourra plus rattraper l'autre serveur.", yes=yes)
            found.leave()
            console.print(f"« {name} » ne suit plus l'autre serveur ; ses tables restent.")
            return
        # The copy takes hours, and goes on by itself through a switchover.
        lock.close()
        steps = Steps()
        with steps.step(f"Copie de « {name} »") as report:
            found.follow(report)
        if not finish:
            console.print(plain(comparison.verdict(found.differences())), soft_wrap=True)
            console.print(
                "Chaque écriture suit désormais. Le moment venu : arrêtez l'application, puis "
                f"« invoke db.import {name} --finish ».",
                soft_wrap=True,
            )
            return
        with (
            cluster_lock("db.import", name),
            steps.step("Dernières écritures et séquences") as report,
        ):
            found = imports.Import(cluster, Patroni(cluster).require_leader(), name)
            differences = found.finish(report)
        console.print(plain(comparison.verdict(differences)), soft_wrap=True)
        console.print(f"« {name} » est ici : son application peut y écrire.")


def give_password(cluster: Cluster, name: str, role: str, suffix: str = "") -> None:
    """Generate a password and show it once; only PostgreSQL keeps a verifier of it.

    ``suffix`` selects one of PgBouncer's entries for the database.
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import accounts, listing
    from citadelle.model import env

    password, s = env.generate_secret(), cluster.settings
    accounts.set_password(cluster.topology, Patroni(cluster).require_leader(), role, password)
    urls = {way: one["url"] for way, one in listing.addresses(cluster, name, role).items()}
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
    console.print(plain("\n".join(lines)), soft_wrap=True, highlight=False)
