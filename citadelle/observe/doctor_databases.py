"""Name the databases that are lost, left over, unreadable or changed by hand."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from citadelle.databases.every_database import CLOSED
from citadelle.model.drift import Effect, Repair
from citadelle.model.parsing.quoting import identifier
from citadelle.observe.doctor_advice import Advice, Facts, Urgency
from citadelle.observe.remedies import as_superuser, terminate


def _drop(database: str) -> str:
    return f"« invoke db.drop {shlex.quote(database)} »"


def _admit_superuser(database: str) -> str:
    sql = f"ALTER DATABASE {identifier(database)} ALLOW_CONNECTIONS true CONNECTION LIMIT 0"
    return f"pour ne l'ouvrir qu'au superutilisateur : {as_superuser(sql)}"


def lost(facts: Facts) -> Iterator[Advice]:
    """Name the declared objects that are missing, in conflict or unusable."""
    return (Advice(Urgency.NOW, row["text"]) for row in facts["lost"])


def unexamined(facts: Facts) -> Iterator[Advice]:
    """Name the databases that could not be read."""
    for row in facts["unseen"]:
        remedy = "levez cette cause, puis relancez « invoke doctor »"
        if row["reason"] == CLOSED:
            remedy = _admit_superuser(row["base"])
        elif pids := [one["pid"] for one in facts["catalog_locks"] if one["base"] == row["base"]]:
            remedy = f"une session verrouille son catalogue ; pour l'annuler, {terminate(pids)}"
        yield Advice(
            Urgency.SOON,
            f"Base {row['base']} : pas examinée ({row['reason']})",
            "Rien n'est dit ici de ses tables, de ses index ni de ses séquences.",
            remedy,
        )


def half_dropped(facts: Facts) -> Iterator[Advice]:
    """Name the databases whose DROP DATABASE was interrupted."""
    for row in facts["databases"]:
        # A declared one is reported as drift, with the way to bring it back.
        if row["invalid"] and not row["declared"]:
            yield Advice(
                Urgency.SOON,
                f"Base {row['name']} : un DROP DATABASE a été interrompu",
                "Personne ne peut plus y entrer, mais ses fichiers occupent encore les disques.",
                f"finissez de la supprimer : {_drop(row['name'])}",
            )


def undeclared(facts: Facts) -> Iterator[Advice]:
    """Name the closed databases that databases.yml lacks."""
    for row in facts["databases"]:
        if row["declared"] or row["invalid"]:
            continue
        if row["kept_from"] == row["name"]:
            yield Advice(
                Urgency.SOON,
                f"Base {row['name']} : ramenée par une restauration, et absente de databases.yml",
                "Elle est fermée, mais ses données sont de nouveau répliquées et sauvegardées.",
                "déclarez-la dans databases.yml pour la rouvrir ; si elle ne sert plus : "
                + _drop(row["name"]),
            )
        elif row["kept_from"]:
            yield Advice(
                Urgency.LATER,
                f"Base {row['name']} : état de {row['kept_from']} gardé par une restauration",
                "Elle pèse sur les disques et sur les sauvegardes.",
                f"si elle ne sert plus : {_drop(row['name'])}",
            )
        elif row["closed"]:
            remedy = "« invoke trace --about 'ALTER DATABASE' » dit qui l'a fermée"
            if not row["reachable"]:
                remedy += f" ; {_admit_superuser(row['name'])}"
            yield Advice(
                Urgency.LATER,
                f"Base {row['name']} : fermée aux applications et absente de databases.yml",
                "Elle n'est pas examinée, et rien ici ne dit à quoi elle sert.",
                remedy,
            )


def put_aside(facts: Facts) -> Iterator[Advice]:
    """Name the nodes that still keep their data from before a restore."""
    if nodes := ", ".join(row["node"] for row in facts["put_aside"]):
        yield Advice(
            Urgency.SOON,
            f"{nodes} : les données d'avant la dernière restauration sont encore de côté",
            "Elles occupent le disque, et une autre restauration du cluster serait refusée.",
            "une fois les données restaurées vérifiées : « invoke restore.forget »",
        )


def drift(facts: Facts) -> Iterator[Advice]:
    """Name each change made by hand that matters."""
    for row in facts["drift"]:
        change = row["drift"]
        if change.effect is not Effect.NONE or change.repair is Repair.UP:
            urgency = Urgency.NOW if change.effect is Effect.CLOSES else Urgency.SOON
            yield Advice(urgency, str(change), "Cela a été changé à la main.", change.remedy)


def stopped_archiving(facts: Facts) -> Iterator[Advice]:
    """Name the nodes on which `pgbackrest stop` was left."""
    reason = "L'archivage du WAL et les sauvegardes échouent dès qu'ils passent par là."
    return (Advice(Urgency.NOW, row["text"], reason) for row in facts["stopped"])


def imports(facts: Facts) -> Iterator[Advice]:
    """Name the stalled imports."""
    for row in facts["arrivals"]:
        if not row["follows"]:
            yield Advice(
                Urgency.NOW,
                f"Base {row['name']} : elle ne suit plus le serveur dont elle vient",
                "Il garde son journal pour elle, jusqu'à remplir son disque.",
                f"« invoke db.import {shlex.quote(row['name'])} » dit ce qui l'arrête",
            )
