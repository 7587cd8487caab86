"""The tasks that load a database from a dump, clone it or drop it."""

from __future__ import annotations

import json
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.base.progress import Steps, console, plain
from citadelle.commands.db.manage import valid_name
from citadelle.commands.shared import available_cluster, cluster_lock, confirm, handle_errors

if TYPE_CHECKING:
    from citadelle.databases import dropping
    from citadelle.model.catalog import Catalog, Database

AGAIN = "aucune base n'est à moitié chargée : relancez la même commande"


@task(
    name="load",
    positional=["file"],
    auto_shortflags=False,
    help={
        "file": "Ce qu'a écrit pg_dump ou pg_dumpall : custom, directory, tar, SQL, ou SQL gzippé.",
        "base": "Une nouvelle base, ou une base vide ; sinon le nom que dit le dump, ou le sien.",
        "owner": "Le rôle d'une nouvelle base ; sinon, un rôle de son nom.",
        "script": "Accepter un script SQL, qui ne finit pas comme un pg_dump.",
        "source": "D'un pg_dumpall, ne prendre que cette base, sans les comptes.",
        "yes": "Ne confirmer ni --replace, ni le chargement partiel d'un pg_dumpall.",
        "check": "Essayer le schéma et dire chaque obstacle, sans rien charger.",
        "skip_unsupported": "Charger tout ce qui peut l'être ; le reste va dans un fichier SQL.",
        "date_order": "D'un pg_dumpall, l'ordre des dates ambiguës : DMY (jour/mois) ou MDY.",
        "replace": "Effacer et remplacer le contenu de --base, qui garde ses comptes et réglages.",
        "identity": "La clé privée, age ou SSH, d'un dump chiffré ; sinon CITADELLE_IDENTITY.",
    },
)
def db_load(
    _c: Context,
    file: str,
    base: str = "",
    owner: str = "",
    script: bool = False,
    source: str = "",
    yes: bool = False,
    check: bool = False,
    skip_unsupported: bool = False,
    date_order: str = "",
    replace: bool = False,
    identity: str = "",
) -> None:
    """Charger un pg_dump dans une nouvelle base, avec ses extensions et ses rôles.

    Le schéma est essayé avant la copie des lignes. Exemple : invoke db.load dpi.dump --base dpi
    """
    from citadelle.commands.db import load_replace, load_server
    from citadelle.commands.db.load_file import Request, load_one, open_dump
    from citadelle.databases.dump import dumpall, reader

    databases = [base] if base else []
    with (
        handle_errors(AGAIN),
        cluster_lock("db.load", *map(valid_name, databases)),
        _many_queries(),
    ):
        reader.require(path := Path(file).expanduser())
        if date_order.upper() not in ("", *dumpall.DATE_ORDERS):
            raise CitadelleError("--date-order vaut DMY (jour/mois) ou MDY (mois/jour).")
        if replace:
            load_replace.require_options(base, owner, script=script)
        cluster = available_cluster()
        dump = open_dump(cluster, path, identity, script=script)
        if (whole := dump.kind is reader.Kind.DUMPALL and not source) and (base or owner):
            raise CitadelleError(
                "C'est un pg_dumpall : ôtez --base et --owner, ou ajoutez --source NOM."
            )
        if source and dump.kind is not reader.Kind.DUMPALL:
            raise CitadelleError(
                "--source choisit une base d'un pg_dumpall ; ce fichier n'en est pas un."
            )
        request = Request(cluster, dump, check, skip_unsupported)
        if whole:
            load_server.DumpallLoad(request).run(yes=yes, date_order=date_order.upper())
        elif replace:
            load_replace.replace_one(request, base, source, yes=yes)
        else:
            load_one(request, base, owner, source)


@task(
    name="clone",
    positional=["source", "name"],
    help={"source": "La base à copier.", "name": "Le nom de la copie, et de son rôle."},
)
def db_clone(_c: Context, source: str, name: str) -> None:
    """Copier une base, qui continue de servir ; la copie a son propre rôle.

    Exemple : invoke db.clone dpi dpi_recette
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.commands.db.load_file import checked_target, declare_loaded, resumed
    from citadelle.databases import copying, declared, state
    from citadelle.databases.dump.source import Source
    from citadelle.model.catalog import GROUP_PROFILES, Database
    from citadelle.model.parsing.quoting import suffixed
    from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
    from citadelle.model.validation.catalog_rules import SYSTEM_DATABASES

    with (
        handle_errors(AGAIN),
        cluster_lock("db.clone", valid_name(source), valid_name(name)),
        _many_queries(),
    ):
        cluster = available_cluster()
        source = valid_name(source)
        name = valid_name(name)
        s, leader = cluster.settings, Patroni(cluster).require_writable_leader()
        found = declared.observe(cluster.topology, leader)
        if source in SYSTEM_DATABASES or source not in found.databases:
            raise CitadelleError(f"Pas une base : {source} (connues : {', '.join(s.databases)}).")
        one = s.catalog.database(source) if source in s.databases else Database(source, source)
        if state.restored_mismatches(one, found).keys() - {"owner"}:
            # The copy has the encoding and the locale of the restored data, not the declared ones.
            one = replace(one, encoding="", locale="", lc_collate="", lc_ctype="")
        if outcome := resumed(cluster, leader, name, command := json.dumps(["clone", source])):
            keys = {} if name in s.databases else _clone_keys(s.catalog, one, name)
            declare_loaded(cluster, name, keys, outcome)
            exit_if_incomplete(name, outcome.skipped)
            return
        if name in s.databases:
            raise CitadelleError(f"« {name} » est déjà déclarée : prenez un autre nom.")
        target = checked_target(cluster, leader, name, keys := _clone_keys(s.catalog, one, name))
        extra = {suffixed(one.owner, end) for end in (SECOND_SUFFIX, READER_SUFFIX)}
        extra -= {role.name for role in s.catalog.roles}
        theirs = [one.owner, *map(one.group_role, GROUP_PROFILES), *extra]
        with Steps().step(f"Copie de « {plain(source)} »") as report:
            origin = Source.node(cluster.topology, leader, source)
            outcome = copying.copy(
                cluster, origin, target, report, apart_from=theirs, command=command
            )
        declare_loaded(cluster, name, keys, outcome)
        exit_if_incomplete(name, outcome.skipped)


def _many_queries() -> AbstractContextManager[None]:
    from citadelle.clients import postgres

    return postgres.many_queries(available_cluster().topology)


def exit_if_incomplete(name: str, skipped: str) -> None:
    """Exit with code 1 if a copy serves without some of its source's objects."""
    if skipped:
        raise Exit(f"« {name} » a toutes ses lignes, mais pas tous ses objets.", code=1)


def _clone_keys(catalog: Catalog, one: Database, name: str) -> dict[str, object]:
    """Return a clone's declaration: its source's, without the owner, slots and reserved pool."""
    from citadelle.model.catalog import catalog_file, secret_settings

    # The copy carries the owner's other settings over from PostgreSQL, which lacks these.
    settings = {**dict(one.settings), **catalog.secrets_of(one.owner)}
    return {
        "encoding": one.encoding,
        "locale": one.locale,
        "lc_collate": one.lc_collate,
        "lc_ctype": one.lc_ctype,
        "extensions": {e.name: e.schema or None for e in one.extensions if e.name != "pg_cron"},
        "settings": secret_settings.protected("base", name, settings),
        "pool_mode": one.pool_mode if one.pool_mode == "session" else "",
        "servers": {
            v.name: {"database": v.database, "address": v.address, "port": v.port}
            for v in one.servers
        },
        **{
            key: [*dict.fromkeys(table for table, given in one.audited if rights in given)]
            for key, rights in catalog_file.AUDITED.items()
        },
    }


@task(
    name="drop",
    positional=["name"],
    help={"name": "La base.", "yes": "Ne pas demander de confirmation."},
)
def db_drop(_c: Context, name: str, yes: bool = False) -> None:
    """Supprimer une base ET SES DONNÉES, ses slots et ses rôles, après confirmation."""
    from citadelle.apply import executor
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.plan import planner
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import dropping
    from citadelle.model import catalog_edit
    from citadelle.model.validation.catalog_rules import SYSTEM_DATABASES

    with (
        handle_errors("la même commande finit la suppression"),
        cluster_lock("db.drop", valid_name(name)),
    ):
        cluster = available_cluster()
        name = valid_name(name)
        if name == cluster.settings.app_database or name in SYSTEM_DATABASES:
            raise CitadelleError(f"« {name} » ne se supprime pas : le cluster en a besoin.")
        leader = Patroni(cluster).require_writable_leader()
        one = dropping.plan_drop(cluster.topology, leader, name)
        future = cluster
        if listed := name in cluster.settings.databases:
            one = replace(one, owners={*one.owners, *catalog_edit.visitors(cluster, name)})
            future = catalog_edit.removed(cluster, name)[1]
            if not one.begun:
                planner.refuse_pending(cluster, online=True)
        console.print(plain(_describe(one)), soft_wrap=True)
        if going := dropping.roles_of(future.topology, leader, one)[1]:
            console.print(
                plain(f"Rôles qui partent avec elle : {', '.join(going)}."), soft_wrap=True
            )
        if not yes:
            confirm(f"Tapez « {name} » pour la supprimer : ", name, "Rien n'a été supprimé.")
        dropping.begin(cluster.topology, leader, one)
        if listed:
            cluster = catalog_edit.remove(cluster, name)
        if one.applied:
            executor.apply_online(OperationContext(cluster))
        gone, left = dropping.finish(cluster.topology, Patroni(cluster).require_leader(), one)
        lines = [f"« {name} » n'existe plus."]
        lines += [f"Rôles supprimés : {', '.join(gone)}."] if gone else []
        lines += [f"Rôles gardés, déclarés ou utiles ailleurs : {', '.join(left)}."] if left else []
        console.print(plain("\n".join(lines)), soft_wrap=True)


def _describe(one: dropping.DropPlan) -> str:
    from citadelle.clients.oneoff.jobs import MEBI

    if one.size is None:
        return f"« {one.name} » n'est plus dans PostgreSQL : restent sa déclaration ou ses rôles."
    lines = [f"« {one.name} » : {count(one.size / MEBI)} Mio."]
    lines += [f"Sessions, qui seront coupées : {', '.join(one.sessions) or 'aucune'}."]
    lines += [f"Slots : {', '.join(one.slots)}."] if one.slots else []
    return "\n".join(lines)
