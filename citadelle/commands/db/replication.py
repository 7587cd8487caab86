"""The tasks of logical replication: manage a slot, or import a database."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import ExitStack
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.call_log import ignoring
from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.commands.shared import (
    YES,
    ask_secret,
    available_cluster,
    cluster_lock,
    confirm_on_terminal,
    handle_errors,
)

if TYPE_CHECKING:
    from citadelle.databases.imports.subscription import Import
    from citadelle.model.cluster import Cluster

# An import that waits for its turn looks for a free place at this interval.
TURN_POLL_SECONDS = 3
# It goes on waiting if the cluster has no primary for this long.
RESTART_SECONDS = 120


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
        cluster = available_cluster()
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
        "name": "La base, ici : « invoke db.load » y a chargé son schéma.",
        "source": "Son nom là-bas, s'il est autre.",
        "finish": "L'application est arrêtée : prendre ses dernières écritures, comparer, finir.",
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
    from citadelle.databases import comparison
    from citadelle.databases.imports.statements import ACCOUNT

    with (
        handle_errors("une copie commencée continue, et la même commande la suit"),
        ExitStack() as lock,
    ):
        lock.enter_context(cluster_lock("db.import", name))
        found = _import_of(name)
        resumed = found.known()
        if not resumed:
            if abandon or finish:
                raise CitadelleError(f"« {name} » ne suit aucun autre serveur.")
            if not found.cluster.settings.import_address:
                raise CitadelleError(
                    "Aucun chemin vers l'autre serveur : IMPORT_ADDRESS dans .env, puis "
                    "« invoke up »."
                )
            password = ask_secret(f"Mot de passe de « {ACCOUNT} », là-bas : ")
            console.print("  … Examen des tables, ici et là-bas")
            if _has_place(found):
                found.begin(source or name, password, declare_settings, warn)
            else:
                lock.close()
                found = _begin_in_turn(found, source or name, password)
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
        if finish:
            _finish(name, steps)
            return
        if resumed:
            warn(*found.current_obstacles())
            with cluster_lock("db.import", name):
                _import_of(name).carry_settings(declare_settings)
        found = _import_of(name)
        with steps.step("Comparaison des tables") as report:
            found.compare(report)
        console.print(plain(comparison.verdict(found.differences())), soft_wrap=True)
        console.print(
            "Chaque écriture suit désormais. Le moment venu : relancez cette commande, arrêtez "
            f"l'application, puis « invoke db.import {name} --finish ».",
            soft_wrap=True,
        )


def _finish(name: str, steps: Steps) -> None:
    from citadelle.databases import comparison

    with (
        cluster_lock("db.import", name),
        steps.step("Dernières écritures, comparaison des tables et séquences") as report,
    ):
        differences = _import_of(name).finish(report, declare_settings)
    console.print(plain(comparison.verdict(differences)), soft_wrap=True)
    console.print(f"« {name} » est ici : son application peut y écrire.")


def declare_settings(
    cluster: Cluster, name: str, of_database: Mapping[str, str], of_owner: Mapping[str, str]
) -> Cluster:
    """Add the source's settings to databases.yml, for a database and its owner, and apply them."""
    from citadelle.apply import executor
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.plan import planner
    from citadelle.apply.record import conflicts
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import declared, state
    from citadelle.model import catalog_edit
    from citadelle.model.catalog import FILE

    owner = cluster.settings.databases[name]
    leader = Patroni(cluster).require_leader()
    is_new = bool(of_database or of_owner)
    # An interrupted run may have declared settings without applying them.
    pending = state.differences(cluster.topology, declared.observe(cluster.topology, leader))
    if is_new or any(one.key in ((state.DATABASE, name), (state.ROLE, owner)) for one in pending):
        # Do not apply unrelated pending changes: they might restart every node.
        planner.refuse_pending(cluster, online=True)
    if not is_new:
        return cluster
    conflicts.refuse_older_tool(cluster.home)
    entries = ({name: of_database}, {owner: of_owner})
    declared.check(catalog_edit.with_settings(cluster, *entries)[1].topology, leader)
    cluster = catalog_edit.add_settings(cluster, *entries)
    executor.apply_online(OperationContext(cluster))
    names = ", ".join(sorted({*of_database, *of_owner}))
    console.print(plain(f"Réglages de l'ancien serveur déclarés dans {FILE} : {names}."))
    return cluster


def _import_of(name: str) -> Import:
    """Return the import of a declared database, on the current primary."""
    from citadelle.clients.patroni import Patroni
    from citadelle.databases.imports.subscription import Import

    cluster = available_cluster()
    if name not in cluster.settings.databases:
        known = ", ".join(cluster.settings.databases)
        raise CitadelleError(f"Pas une base : {name} (connues : {known}).")
    return Import(cluster, Patroni(cluster).require_writable_leader(), name)


def _has_place(found: Import) -> bool:
    from citadelle.databases.imports import workers

    return not workers.places(found.cluster.topology, found.leader).full


def _begin_in_turn(found: Import, source: str, password: str) -> Import:
    """Begin an import once a place is free; until then, it holds no lock and no WAL."""
    from citadelle.databases.imports import workers

    name = found.database
    found.check(source, password)
    others = ", ".join(workers.places(found.cluster.topology, found.leader).taken_by)
    warn(
        f"« {name} » attend son tour, car ces bases occupent les processus de réplication : "
        f"{others}. Finissez l'une d'elles (--finish), ou ajoutez des processus "
        "(docs/migration.md#migrer-plus-de-trois-bases)."
    )
    answered = time.monotonic()
    while True:
        time.sleep(TURN_POLL_SECONDS)
        try:
            full = not _has_place(_import_of(name))
        except CitadelleError:
            # `up` may be restarting the nodes, precisely to add workers.
            if time.monotonic() > answered + RESTART_SECONDS:
                raise
            continue
        answered = time.monotonic()
        if full:
            continue
        with ignoring(BusyError), cluster_lock("db.import", name):
            found = _import_of(name)
            if found.known():
                return found
            if _has_place(found):
                found.begin(source, password, declare_settings, warn)
                return found
