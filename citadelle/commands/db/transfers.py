"""The tasks that load a database from a dump, clone it or drop it."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.base.progress import Steps, console, plain
from citadelle.commands.db.manage import declare, give_password, valid_name
from citadelle.commands.shared import cluster_lock, confirm, current_cluster, handle_errors, warn

if TYPE_CHECKING:
    from citadelle.databases import dropping
    from citadelle.databases.dump.load_job import Lines, Outcome, Report
    from citadelle.model.catalog import Database
    from citadelle.model.cluster import Cluster

AGAIN = "aucune base n'est à moitié chargée : relancez la même commande"
SCRIPT = (
    "Ce fichier est un script SQL, pas un pg_dump : rien ne dit s'il est entier. --script le joue "
    "sous le rôle de la base."
)


@task(
    name="load",
    positional=["file"],
    auto_shortflags=False,
    help={
        "file": "Ce qu'a écrit pg_dump ou pg_dumpall : custom, directory, tar, SQL, ou SQL gzippé.",
        "base": "Une nouvelle base, ou une base vide ; sinon le nom que dit le dump, ou le sien.",
        "owner": "Le rôle d'une nouvelle base ; sinon, un rôle de son nom.",
        "script": "Un script SQL, à jouer tel quel sous le rôle de la base.",
        "source": "D'un pg_dumpall, ne prendre que cette base, sans les comptes.",
        "yes": "D'un pg_dumpall, charger sans confirmation les bases qui peuvent l'être.",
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
) -> None:
    """Charger un pg_dump dans une nouvelle base, avec ses extensions et ses rôles.

    Tout ou rien. Exemple : invoke db.load dpi.dump --base dpi
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.commands.db import load_server
    from citadelle.databases.dump import reader
    from citadelle.databases.dump.reader import Kind

    with handle_errors(AGAIN), cluster_lock("db.load"):
        reader.require(path := Path(file).expanduser())
        kind, cluster = reader.kind(path, script=script), current_cluster()
        if (kind is Kind.SCRIPT) != script:
            raise CitadelleError("Ce fichier est un dump : ôtez --script." if script else SCRIPT)
        if (whole := kind is Kind.DUMPALL and not source) and (base or owner):
            raise CitadelleError(
                "C'est un pg_dumpall : ôtez --base et --owner, ou ajoutez --source NOM."
            )
        if source and kind is not Kind.DUMPALL:
            raise CitadelleError(
                "--source choisit une base d'un pg_dumpall ; ce fichier n'en est pas un."
            )
        if page := reader.misread_code_page(path):
            warn([f"PowerShell a lu ce dump en {page} : ses accents sont rétablis."])
        lines = partial(reader.lines, cluster.topology, Patroni(cluster).require_leader(), path)
        # A different file under the same name must not resume the earlier load.
        identity = ["load", str(path.resolve()), path.stat().st_mtime_ns, owner]
        command = json.dumps(identity + ([source] if source else []))
        if whole:
            # The file's date is ignored here: it may be corrected after one database has failed.
            load_server.DumpallLoad(
                cluster, lines, json.dumps(["dumpall", str(path.resolve())])
            ).run(yes=yes)
            return
        _load(cluster, lines, command, _LoadOptions(path, base, owner, source, script))


class _LoadOptions(NamedTuple):
    path: Path
    base: str
    owner: str
    source: str
    script: bool


def _load(
    cluster: Cluster, lines: Callable[[Report], Lines], command: str, options: _LoadOptions
) -> None:
    """Load one database."""
    from citadelle.clients.patroni import Patroni
    from citadelle.databases.dump import dumpall, load_state, loading
    from citadelle.databases.dump.dump_survey import Survey
    from citadelle.databases.dump.load_job import LoadJob

    path, base, owner, source, script = options
    topology, leader, steps = cluster.topology, Patroni(cluster).require_leader(), Steps()
    keys: dict[str, object] = {"owner": valid_name(owner) if owner else ""}
    # Check the target before reading the dump, which can take a long time.
    if base and not load_state.find(topology, leader, valid_name(base), command):
        _target(cluster, leader, valid_name(base), keys)
    with steps.step("Lecture du dump") as report, closing(lines(report)) as sql:
        if source:
            survey, rank = dumpall.one_database(sql, source)
        else:
            survey = Survey(size=sum(map(len, sql))) if script else Survey.read(sql)
    name = valid_name(base or survey.name or path.resolve().name.partition(".")[0])
    if new := name not in cluster.settings.databases:
        keys |= loading.declaration(name, survey)
    if not (outcome := _resumed(cluster, leader, name, command)):
        target = _target(cluster, leader, name, keys)
        warn(() if script else loading.locale_warnings(topology, leader, target, survey))
        with steps.step(f"Chargement de « {plain(name)} »") as report:
            work = LoadJob(topology, leader, target, survey, command=command, script=script)
            sql = dumpall.dump(lines(report), rank) if source else lines(report)
            outcome = loading.load(work, sql, report)
    _declare_loaded(cluster, name, keys if new else {}, outcome)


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
    from citadelle.databases import declared
    from citadelle.databases.dump import loading
    from citadelle.databases.dump.source import Source
    from citadelle.model.catalog import GROUP_PROFILES, Database
    from citadelle.model.parsing.quoting import suffixed
    from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
    from citadelle.model.validation.catalog_rules import SYSTEM_DATABASES

    with handle_errors(AGAIN), cluster_lock("db.clone"):
        cluster, source, name = current_cluster(), valid_name(source), valid_name(name)
        s, leader = cluster.settings, Patroni(cluster).require_leader()
        there = declared.observe(cluster.topology, leader).databases
        if source in SYSTEM_DATABASES or source not in there:
            raise CitadelleError(f"Pas une base : {source} (connues : {', '.join(s.databases)}).")
        one = s.catalog.database(source) if source in s.databases else Database(source, source)
        if outcome := _resumed(cluster, leader, name, command := json.dumps(["clone", source])):
            _declare_loaded(cluster, name, {} if name in s.databases else _clone_keys(one), outcome)
            return
        if name in s.databases:
            raise CitadelleError(f"« {name} » est déjà déclarée : prenez un autre nom.")
        target = _target(cluster, leader, name, keys := _clone_keys(one))
        theirs = [
            one.owner,
            *map(one.group_role, GROUP_PROFILES),
            *(suffixed(one.owner, e) for e in (SECOND_SUFFIX, READER_SUFFIX)),
        ]
        with Steps().step(f"Copie de « {plain(source)} »") as report:
            origin = Source.node(cluster.topology, leader, source)
            outcome = loading.copy(
                cluster, origin, target, report, apart_from=theirs, command=command
            )
        _declare_loaded(cluster, name, keys, outcome)


def _resumed(cluster: Cluster, leader: str, name: str, command: str) -> Outcome | None:
    """Return the outcome of an earlier run that loaded this database and was then interrupted."""
    from citadelle.databases.dump import load_state, loader
    from citadelle.databases.dump.load_job import Outcome

    if not (found := load_state.find(cluster.topology, leader, name, command)):
        return None
    message = f"« {name} » a été remplie par cette commande, interrompue : rien n'est recopié."
    console.print(plain(message), soft_wrap=True)
    loader.clear(cluster.topology, leader)
    return Outcome(**found)


def _clone_keys(one: Database) -> dict[str, object]:
    """Return a clone's declaration: its source's, without the owner, slots and reserved pool."""
    from citadelle.model.catalog import catalog_file

    return {
        "encoding": one.encoding,
        "locale": one.locale,
        "lc_collate": one.lc_collate,
        "lc_ctype": one.lc_ctype,
        "extensions": {extension.name: extension.schema or None for extension in one.extensions},
        "settings": dict(one.settings),
        "pool_mode": one.pool_mode if one.pool_mode == "session" else "",
        "session_state": one.session_state,
        "servers": {
            v.name: {"database": v.database, "address": v.address, "port": v.port}
            for v in one.servers
        },
        **{
            key: [*dict.fromkeys(table for table, given in one.audited if rights in given)]
            for key, rights in catalog_file.AUDITED.items()
        },
    }


def _target(cluster: Cluster, leader: str, name: str, keys: Mapping[str, object]) -> Database:
    """Return the database to load; CitadelleError if loading or declaring it would fail."""
    from citadelle.apply.plan import planner
    from citadelle.databases import declared
    from citadelle.databases.dump import loader, loading
    from citadelle.model import catalog_edit
    from citadelle.model.parsing.variables import WORKLOAD_DATABASES
    from citadelle.model.validation.catalog_rules import SYSTEM_DATABASES

    topology, s = cluster.topology, cluster.settings
    given = {key: value for key, value in keys.items() if value}
    loader.clear(topology, leader)
    found = declared.observe(topology, leader)
    if name in s.databases:
        target = s.catalog.database(name)
        if given.get("owner", target.owner) != target.owner:
            raise CitadelleError(f"« {name} » est à « {target.owner} » : ôtez --owner.")
        if name in found.databases:
            loading.require_empty(topology, leader, name)
    else:
        if name in (*SYSTEM_DATABASES, *WORKLOAD_DATABASES):
            raise CitadelleError(f"« {name} » est réservé au cluster : prenez un autre nom.")
        future = catalog_edit.added(cluster, name, given)[1]
        if name in found.databases:
            raise CitadelleError(
                f"PostgreSQL a déjà une base « {name} », non déclarée : « invoke db.add » la "
                "déclare, « invoke db.drop » la supprime."
            )
        if "owner" not in given and name in found.roles:
            raise CitadelleError(
                f"PostgreSQL a déjà un rôle « {name} » : prenez un autre nom de base, ou dites à "
                "qui elle sera (db.load --owner)."
            )
        declared.check(future.topology, leader)
        target = future.settings.catalog.database(name)
    planner.refuse_pending(cluster)
    return target


def _declare_loaded(
    cluster: Cluster, name: str, keys: Mapping[str, object], outcome: Outcome
) -> None:
    """Declare a fully loaded database, and print how to connect to it."""
    from citadelle.clients.patroni import Patroni
    from citadelle.databases import accounts
    from citadelle.databases.dump import load_state

    warn(outcome.notes)
    try:
        cluster = declare(cluster, name, keys)
    except CitadelleError as error:
        raise CitadelleError(
            f"{error}\n« {name} » est chargée : la même commande finit de l'ouvrir."
        ) from None
    one, leader = cluster.settings.catalog.database(name), Patroni(cluster).require_leader()
    console.print(plain(outcome.shown(one.name)), soft_wrap=True)
    if accounts.can_log_in(cluster.topology, leader, one.owner):
        console.print(plain(f"« {one.owner} » garde son mot de passe."))
    else:
        give_password(cluster, one.name, one.owner)
    load_state.forget(cluster.topology, leader, name)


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

    with handle_errors("la même commande finit la suppression"), cluster_lock("db.drop"):
        cluster, name = current_cluster(), valid_name(name)
        if name == cluster.settings.app_database or name in SYSTEM_DATABASES:
            raise CitadelleError(f"« {name} » ne se supprime pas : le cluster en a besoin.")
        leader = Patroni(cluster).require_leader()
        one = dropping.plan_drop(cluster.topology, leader, name)
        future = cluster
        if listed := name in cluster.settings.databases:
            future = catalog_edit.removed(cluster, name)[1]
            if not one.begun:
                planner.refuse_pending(cluster)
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
        lines += [f"Rôles gardés, qui servent ailleurs : {', '.join(left)}."] if left else []
        console.print(plain("\n".join(lines)), soft_wrap=True)


def _describe(one: dropping.DropPlan) -> str:
    from citadelle.clients.oneoff.jobs import MEBI

    if one.size is None:
        return f"« {one.name} » n'est plus dans PostgreSQL : restent sa déclaration ou ses rôles."
    lines = [f"« {one.name} » : {count(one.size / MEBI)} Mio."]
    lines += [f"Sessions, qui seront coupées : {', '.join(one.sessions) or 'aucune'}."]
    lines += [f"Slots : {', '.join(one.slots)}."] if one.slots else []
    return "\n".join(lines)
