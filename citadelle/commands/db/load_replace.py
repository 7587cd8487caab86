"""Run `db.load --replace`: check the target and the dump, ask for confirmation, then swap."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from functools import partial

from citadelle.base.errors import CitadelleError
from citadelle.base.needs import DECLARATIONS
from citadelle.base.progress import Steps, console, plain, printable, warn
from citadelle.clients import locks
from citadelle.commands.db import load_file
from citadelle.commands.db.load_file import CHECKED, Request
from citadelle.commands.db.manage import valid_name
from citadelle.commands.shared import confirm
from citadelle.databases.dump import dumpall, loader, source_only
from citadelle.recovery.restore import from_dump, one_database


def require_options(base: str, owner: str, *, script: bool) -> None:
    """Raise CitadelleError for options that do not go with --replace."""
    if not base:
        raise CitadelleError("--replace efface le contenu d'une base : nommez-la par --base NOM.")
    if owner:
        raise CitadelleError("Avec --replace, la base garde son propriétaire : ôtez --owner.")
    if script:
        raise CitadelleError(
            "--replace demande un pg_dump, car rien ne dit si un script est entier : ôtez --script."
        )


def replace_one(request: Request, base: str, source: str, *, yes: bool) -> None:
    """Replace a database with the file, or with the database ``source`` of a pg_dumpall."""
    cluster = request.cluster
    name = valid_name(base)
    removed = set[str]()
    load = partial(from_dump.load, request.dump, request.dump.stamp)
    with Steps().step("Vérification du cluster"):
        swap = from_dump.checked_swap(cluster, name)
        loader.clear(swap.topology, swap.leader)
        if not request.check:
            with locks.holding(DECLARATIONS):
                from_dump.finish(swap)
    if not (yes or request.check):
        question = f"Tapez « {printable(name)} » pour effacer et remplacer cette base : "
        confirm(question, name, "Rien n'a été remplacé.")
    dump = replace(request.dump, edit=partial(source_only.removed, found=removed))
    with closing(dumpall.Cursor(dump.items)) as cursor:
        survey, items = load_file.read_survey(dump, source, cursor)
        from_dump.require_same_schemas(swap.database, survey)
        if removed:
            warn(f"--replace ne reprend pas du dump : {', '.join(sorted(removed))}.")
        job = request.job(swap.database, survey, items, "")
        job.replacing = True
        load_file.prepare(request, job)
        if request.check:
            console.print(CHECKED, soft_wrap=True)
            return
        outcome = load_file.run_load(job, load)
    warn(*outcome.notes)
    try:
        with (
            locks.holding(DECLARATIONS, patient=True),
            Steps().step("Réglages de databases.yml, suppression de l'ancienne base"),
        ):
            from_dump.finish(one_database.swap_of(load_file.reloaded(cluster), name))
    except CitadelleError as error:
        raise CitadelleError(
            f"{error}\n« {name} » est remplacée, mais l'ancienne base reste : relancez la même "
            "commande."
        ) from None
    console.print(plain(outcome.shown(name)), soft_wrap=True)
