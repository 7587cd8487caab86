"""The tasks that write a database to a file, and the mask that pseudonymises it."""

from __future__ import annotations

import shlex
import stat
from pathlib import Path

from invoke.context import Context
from invoke.tasks import task

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity, size
from citadelle.base.progress import Steps, console, plain
from citadelle.commands.restore import LATEST
from citadelle.commands.shared import (
    cluster_lock,
    current_cluster,
    handle_errors,
    parse_moment,
    warn,
)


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

    name = show.declared_database(s := (cluster := current_cluster()).settings, name)
    writer.require(path := _destination(to, name, ".sql"))
    source = Source.node(cluster.topology, Patroni(cluster).require_leader(), name)
    dump = writer.Dump(s, s.catalog.database(name), source, create)
    with Steps().step(f"Dump de « {plain(name)} »") as report:
        dump.write(path, report)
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
        name = show.declared_database(s := (cluster := current_cluster()).settings, name)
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
    help={"name": "La base.", "to": "Le fichier à écrire ou à compléter ; NOM.masque.yml sinon."},
)
def db_mask(_c: Context, name: str, to: str = "") -> None:
    """Écrire le masque de « db.dump --mask », ou y ajouter les nouvelles colonnes.

    La commande ne lit que le catalogue de la base. Exemple : invoke db.mask dpi
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.databases.dump.source import Source
    from citadelle.databases.masking import mask_file, skeleton, tables
    from citadelle.databases.masking.plan import Plan
    from citadelle.observe import show

    with handle_errors("le fichier n'est pas à moitié écrit"):
        name = show.declared_database((cluster := current_cluster()).settings, name)
        exists = (path := _destination(to, name, ".masque.yml")).exists()
        mask = mask_file.load(path) if exists else mask_file.parse(path, "")
        found = tables.read(Source.node(cluster.topology, Patroni(cluster).require_leader(), name))
        mask, added = skeleton.completed(mask, found)
        if added or not exists:
            mode = stat.S_IMODE(path.stat().st_mode) if exists else 0o644
            files.replace(path.resolve(), mask.text.encode(), mode)
        plan = Plan(mask, name, found)
        warn([*plan.problems(), *plan.warnings()])
        left = len(plan.undecided())
        todo = f"Remplacez todo par une règle pour {quantity(left, 'colonne')}."
        summary = f"{path} : {quantity(added, 'colonne ajoutée')}."
        advice = todo if left else "Chaque colonne a sa règle."
        console.print(plain(f"{summary} {advice}"), soft_wrap=True)
