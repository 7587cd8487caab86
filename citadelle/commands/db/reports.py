"""The read-only database tasks: list, show, and the review of privileges."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

from invoke.context import Context
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity, size
from citadelle.base.progress import Steps, console, plain, table, warn
from citadelle.base.workspace import SITE
from citadelle.commands.shared import (
    JSON,
    available_cluster,
    current_cluster,
    exit_with,
    handle_errors,
    write_json,
)

TITLES = {
    "session": "Par PgBouncer, pour tout logiciel",
    "pooled": "Par PgBouncer, en mode {}",
    "pooled_ro": "De même, sur les réplicas",
    "rw": "Sans PgBouncer",
    "ro": "De même, sur les réplicas",
    "bulk": "Sans PgBouncer, pour pg_restore et les longs COPY",
}
FORMS = {"libpq": "libpq", "libpq_one_host": "un seul hôte", "jdbc": "JDBC"}


@task(name="list", help=JSON)
def db_list(_c: Context, json: bool = False) -> None:
    """Montrer les bases : taille, rôles, connexions."""
    from citadelle.databases import listing

    with handle_errors():
        found = listing.describe(available_cluster())
        if json:
            write_json({"databases": found})
            return
        numbers = ("Taille", "Connexions", "Comptes")
        grid = table("Bases", "Base", "Propriétaire", *numbers, "Première fin", numbers=numbers)
        for one in found:
            end = min(
                (role["expires"][:10] for role in one["roles"] if role["expires"]), default=""
            )
            cells = (one["name"], one["owner"] or "(non déclarée)", _size(one))
            grid.add_row(
                *map(plain, cells), str(one["connections"] or 0), str(len(one["roles"])), end
            )
        console.print(grid, emoji=False)
        console.print("« invoke db.show NOM » donne ses comptes et ses adresses.")


def _size(one: dict[str, Any]) -> str:
    return "absente" if one["size_bytes"] is None else size(one["size_bytes"])


@task(
    name="show",
    positional=["name"],
    help={
        "name": "La base.",
        **JSON,
        "driver": "libpq, sqlalchemy, django, pdo, jdbc, npgsql, asyncpg, node-postgres, pgx, url.",
        "entry": "Avec --driver : session (défaut), pooled, pooled_ro, rw, ro, ou bulk (COPY).",
        "one_host": "Avec --driver : l'adresse virtuelle, ou à défaut le premier hôte.",
    },
)
def db_show(
    _c: Context,
    name: str,
    json: bool = False,
    driver: str = "",
    entry: str = "",
    one_host: bool = False,
) -> None:
    """Montrer une base, ses comptes et ses adresses, ou la connexion d'un pilote.

    Exemple : invoke db.show app --driver jdbc
    """
    from citadelle.databases import listing
    from citadelle.observe import show

    with handle_errors():
        if driver:
            _show_example(name, driver, entry or "session", one_host=one_host, json=json)
            return
        if entry or one_host:
            raise CitadelleError(
                "--entry et --one-host vont avec --driver : ajoutez --driver libpq."
            )
        name = show.declared_database((cluster := available_cluster()).settings, name)
        one = next(one for one in listing.describe(cluster) if one["name"] == name)
        if json:
            write_json(one)
        else:
            console.print(plain("\n".join(_describe(one))), soft_wrap=True, emoji=False)


def _show_example(name: str, driver: str, entry: str, *, one_host: bool, json: bool) -> None:
    """Print a driver's connection, from the operator's files alone."""
    from citadelle.databases import driver_examples, listing
    from citadelle.model.network.connection_strings import ENTRIES, offered_entries
    from citadelle.observe import show

    driver = driver_examples.driver_named(driver)
    cluster = current_cluster()
    name = show.declared_database(cluster.settings, name)
    offered = offered_entries(cluster.topology)
    if entry not in offered:
        cause = "POOLING=strict ferme cette entrée" if entry in ENTRIES else "entrée inconnue"
        raise CitadelleError(f"--entry {entry} : {cause}. Choisissez {', '.join(offered)}.")
    target = listing.target(cluster, entry, name, cluster.settings.databases[name])
    example = driver_examples.example(driver, target.one_host if one_host else target)
    if json:
        write_json(vars(example))
    else:
        sys.stdout.write("\n".join(filter(None, (example.text, example.sysctl))))


def _describe(one: dict[str, Any]) -> Iterator[str]:
    yield f"{one['name']}, à {one['owner']} : {_size(one)}"
    if one["encoding"]:
        used = quantity(one["connections"], "connexion")
        yield f"{one['encoding']}, {one['locale']} ; {used} au primaire"
    for role in one["roles"]:
        words = [role["profile"], f"depuis {', '.join(role['networks']) or 'partout'}"]
        words += [f"jusqu'au {role['expires'][:10]}"] if role["expires"] else []
        words += [] if role["login"] else ["sans mot de passe"]
        yield f"  {role['name']} : {' ; '.join(words)}"
    for way, forms in one["addresses"].items():
        yield f"\n{TITLES[way].format(one['pool_mode'])}"
        yield from (f"  {title:<12} {forms[form]}" for form, title in FORMS.items())
    yield (
        "\nJDBC et les longs COPY demandent en plus un réglage de leur machine, et les pilotes qui "
        "ne sont pas bâtis sur libpq ont leur propre forme : ajoutez --driver jdbc, npgsql, pgx…"
    )


@task(name="rights")
def db_rights(_c: Context) -> None:
    """Écrire la revue des droits : qui peut quoi, où, d'où.

    Lue sur le cluster, droits donnés à la main compris : reports/droits.html, droits.csv et
    droits.json.
    """
    from citadelle.base import pages
    from citadelle.clients.patroni import Patroni
    from citadelle.databases.every_database import CLOSED, INVALID
    from citadelle.observe import rights

    with handle_errors():
        # Delete the previous review first, so that it cannot pass for the result of a failed run.
        pages.forget(pages.REPORTS, rights.STEM)
        (pages.REPORTS / f"{rights.STEM}.csv").unlink(missing_ok=True)
        cluster = available_cluster()
        leader = Patroni(cluster).require_leader()
        with Steps().step("Lecture des droits") as report:
            accounts, unread = rights.review(cluster, leader, report)
        written = rights.write(pages.REPORTS, cluster.name, leader, accounts, unread)
        names = ", ".join(str(path.relative_to(SITE)) for path in written)
        console.print(plain(f"Rapport : {names}"))
        warn(*map(str, unread))
        # Where nobody can connect, no privilege can be used, and the review lacks nothing.
        if any(one.reason not in (CLOSED, INVALID) for one in unread):
            exit_with(1)
