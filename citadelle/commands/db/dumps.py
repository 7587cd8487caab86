"""The tasks that write a database to a file, and the mask that pseudonymises it."""

from __future__ import annotations

import shlex
import stat
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity, size
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.commands.restore import LATEST
from citadelle.commands.shared import available_cluster, cluster_lock, handle_errors, parse_moment

if TYPE_CHECKING:
    from citadelle.databases.masking.plan import Plan


@task(
    name="dump",
    positional=["name"],
    help={
        "name": "La base.",
        "to": "Le fichier, en .sql ou .sql.gz ; NOM.sql sinon. Avec --recipient, NOM.dump.age.",
        "create": "Le fichier crée aussi la base, avec son encodage, sa locale et ses réglages.",
        "recipient": "Chiffrer pour cette clé publique age ou SSH, ou son fichier.",
        "at": "Avec --recipient : « 2026-12-17 10:41 », « hier 18 h » ; « dernier » sinon.",
        "mask": "Avec --recipient : pseudonymiser selon ce fichier d'« invoke db.mask ».",
    },
)
def db_dump(
    _c: Context,
    name: str,
    to: str = "",
    create: bool = False,
    recipient: str | None = None,
    at: str | None = None,
    mask: str | None = None,
) -> None:
    """Écrire une base en SQL, ou la tirer des sauvegardes en un dump chiffré.

    Exemples : invoke db.dump dpi --create --to dpi.sql.gz
    invoke db.dump dpi --at "hier 18 h" --recipient recette.pub --mask dpi.masque.yml
    """
    with handle_errors("aucun fichier n'est à moitié écrit"):
        # A script's unset variable must not give a dump in clear, or without its mask.
        for option, value in (("recipient", recipient), ("at", at), ("mask", mask)):
            if value == "":
                raise CitadelleError(f"--{option} a reçu une valeur vide.")
        if recipient and create:
            raise CitadelleError("Ôtez --create : « pg_restore --create » le fait d'un tel dump.")
        if recipient:
            _write_sealed(name, to, recipient, at or LATEST, mask)
        elif at or mask:
            raise CitadelleError(
                "--at et --mask écrivent un dump chiffré : ajoutez --recipient, avec la clé "
                "publique de qui le lira."
            )
        else:
            _write_sql(name, to, create=create)


def _destination(to: str, database: str, suffix: str) -> Path:
    path = Path(to).expanduser()
    folder = path.is_dir() or to.endswith("/")
    return path / f"{database.replace('/', '_')}{suffix}" if folder else path


def _write_sql(name: str, to: str, *, create: bool) -> None:
    from citadelle.clients.patroni import Patroni
    from citadelle.databases.dump import writer
    from citadelle.databases.dump.source import Source
    from citadelle.observe import show

    name = show.declared_database(s := (cluster := available_cluster()).settings, name)
    writer.require(path := _destination(to, name, ".sql"))
    source = Source.node(cluster.topology, Patroni(cluster).require_leader(), name)
    dump = writer.Dump(s, s.catalog.database(name), source, create)
    with Steps().step(f"Dump de « {plain(name)} »") as report:
        dump.write(path, report)
    if create and dump.secret_names:
        console.print(plain(f"Réglages secrets non repris : {', '.join(dump.secret_names)}."))
    where = "postgres" if create else "une base vide"
    summary = f"{path} : {size(path.stat().st_size)}, {quantity(dump.rows, 'ligne')}, en clair."
    console.print(plain(f"{summary} À jouer par psql dans {where}."), soft_wrap=True)


def _write_sealed(name: str, to: str, recipient: str, at: str, mask: str | None) -> None:
    from citadelle.backup import backups, repository
    from citadelle.databases import sealed_writer
    from citadelle.databases.masking import mask_file
    from citadelle.model.env import identity
    from citadelle.observe import show
    from citadelle.recovery.restore import dump_copy
    from citadelle.recovery.restore.copies import Request

    keys = [identity.recipient(recipient).key]
    rules = mask_file.load(Path(mask).expanduser()) if mask else None
    with cluster_lock("db.dump --recipient"):
        name = show.declared_database(s := (cluster := available_cluster()).settings, name)
        backups.require(cluster.topology)
        sealed_writer.require(path := _destination(to, name, sealed_writer.SUFFIX))
        if moment := None if at.strip().lower() == LATEST else parse_moment(cluster, "--at", at):
            console.print(f"État du {repository.format_time(moment, s)} ({s.time_zone}).")
        dump_copy.dump(cluster, Request(moment, base=name), path, keys, rules)
    state = "chiffré et pseudonymisé" if rules else "chiffré, sans pseudonymisation"
    load = shlex.join(["invoke", "db.load", path.name, "--base", name, "--replace"])
    summary = f"{path} : {size(path.stat().st_size)}, {state}. Copiez-le avec {path.name}.json."
    console.print(plain(f"{summary}\nSur l'autre site : {load} --identity CLÉ"), soft_wrap=True)


@task(
    name="mask",
    positional=["name"],
    help={
        "name": "La base.",
        "to": "Le fichier à écrire ou à compléter ; NOM.masque.yml sinon.",
        "check": "Le vérifier d'après le schéma, sans rien écrire ; code 1 s'il est à revoir.",
        "accept": "Accepter les règles que le fichier propose pour ces tables : a,b ou '*'.",
        "persons": "La table des personnes, dont les dates suivront le décalage ; une fois suffit.",
    },
)
def db_mask(
    _c: Context, name: str, to: str = "", check: bool = False, accept: str = "", persons: str = ""
) -> None:
    """Écrire le masque de « db.dump --mask », ou y ajouter les nouvelles colonnes.

    La commande ne lit que le catalogue de la base. Exemples :
    invoke db.mask dpi --persons patients
    invoke db.mask dpi --accept patients,sejours
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases.dump.source import Source
    from citadelle.databases.masking import mask_file, tables
    from citadelle.databases.masking.plan import Plan
    from citadelle.observe import show

    with handle_errors("le fichier n'est pas à moitié écrit"):
        if check and (accept or persons):
            raise CitadelleError("--check n'écrit rien : lancez d'abord la commande sans lui.")
        cluster = available_cluster()
        name = show.declared_database(cluster.settings, name)
        path = _destination(to, name, ".masque.yml")
        if (check or accept) and not path.exists():
            command = shlex.join(["invoke", "db.mask", name, "--to", str(path)])
            raise CitadelleError(f"{path} n'existe pas : écrivez-le par « {command} ».")
        mask = mask_file.load(path) if path.exists() else mask_file.parse(path, "")
        source = Source.node(cluster.topology, Patroni(cluster).require_leader(), name)
        with Steps().step(f"Lecture du schéma de « {plain(name)} »"):
            found = tables.read(source)
        if check:
            _check_mask(Plan(mask, name, found))
        else:
            _write_mask(Plan(mask, name, found), accept, persons)


def _check_mask(plan: Plan) -> None:
    from citadelle.databases.masking import checks

    faults = checks.problems(plan) + checks.missing_rules(plan) + checks.risks(plan)
    warn(*faults, *checks.warnings(plan), *checks.unproven(plan))
    if faults:
        raise Exit(f"{plan.mask.path} est à revoir (voir ci-dessus).", code=1)
    summary = f"{plan.mask.path} convient au schéma de « {plan.database} »."
    console.print(plain(f"{summary} db.dump vérifiera les valeurs."), soft_wrap=True)


def _write_mask(plan: Plan, accept: str, persons: str) -> None:
    from citadelle.databases.masking import checks, migration, skeleton

    path = plan.mask.path
    # The columns that this run adds are not accepted, since nobody has read their suggestions.
    mask, accepted = plan.mask, 0
    with Steps().step(f"Masque de {quantity(len(plan.roots), 'table')}"):
        if accept:
            mask = migration.without_wrong_keeps(mask, plan.tables)
            mask, accepted = skeleton.accepted(mask, accept)
        if persons:
            mask = skeleton.with_persons(mask, plan.tables, persons)
        mask, added = skeleton.completed(skeleton.refreshed(mask, plan.tables), plan.tables)
    if mask.text.rstrip() != plan.mask.text.rstrip() or not path.exists():
        mode = stat.S_IMODE(path.stat().st_mode) if path.exists() else 0o644
        files.replace(path.resolve(), mask.text.encode(), mode)
    plan = replace(plan, mask=mask)
    problems = checks.problems(plan)
    warn(*problems, *checks.risks(plan), *checks.warnings(plan))
    summary = f"{path} : {quantity(added, 'colonne ajoutée')}"
    if accept:
        summary += f", {quantity(accepted, 'règle acceptée')}"
    advice = "Corrigez les règles citées ci-dessus." if problems else "Chaque colonne a sa règle."
    if undecided := plan.undecided():
        advice = f"Remplacez todo par une règle pour {quantity(len(undecided), 'colonne')}."
    if suggested := len(skeleton.SUGGESTED.findall(mask.text)):
        advice += f" Le fichier en propose {suggested} : relisez-le, puis ajoutez --accept TABLE."
    if undecided and not mask.persons:
        advice += " Pour que les dates aient une proposition, ajoutez --persons TABLE."
    console.print(plain(f"{summary}. {advice}"), soft_wrap=True)
