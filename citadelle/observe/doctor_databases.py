"""Name the databases that are lost, left over, unreadable or changed by hand."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from citadelle.model.drift import Effect, Repair
from citadelle.model.finding import Code, Finding, Severity
from citadelle.model.parsing.quoting import identifier
from citadelle.observe.doctor_advice import Facts
from citadelle.observe.remedies import as_superuser, terminate


def _drop(database: str) -> str:
    return f"« invoke db.drop {shlex.quote(database)} »"


def _admit_superuser(database: str) -> str:
    sql = f"ALTER DATABASE {identifier(database)} ALLOW_CONNECTIONS true CONNECTION LIMIT 0"
    return f"pour ne l'ouvrir qu'au superutilisateur : {as_superuser(sql)}"


def lost(facts: Facts) -> Iterator[Finding]:
    """Name the declared objects that are missing, in conflict or unusable."""
    return (Finding(Code.LOST_OBJECT, row["text"]) for row in facts["lost"])


def unexamined(facts: Facts) -> Iterator[Finding]:
    """Name the databases that could not be read."""
    closed = {row["name"] for row in facts["databases"] if not row["reachable"]}
    for row in facts["unseen"]:
        remedy = "levez cette cause, puis relancez « invoke doctor »"
        if row["base"] in closed:
            remedy = _admit_superuser(row["base"])
        elif pids := [one["pid"] for one in facts["catalog_locks"] if one["base"] == row["base"]]:
            remedy = f"une session verrouille son catalogue ; pour l'annuler, {terminate(pids)}"
        yield Finding(
            Code.UNEXAMINED,
            f"Base {row['base']} : pas examinée ({row['reason']})",
            row["base"],
            "Rien n'est dit ici de ses tables, de ses index ni de ses séquences.",
            remedy,
        )


def half_dropped(facts: Facts) -> Iterator[Finding]:
    """Name the databases whose DROP DATABASE was interrupted."""
    for row in facts["databases"]:
        # A declared one is reported as drift, with the way to bring it back.
        if row["invalid"] and not row["declared"]:
            yield Finding(
                Code.LEFTOVER_DATA,
                f"Base {row['name']} : un DROP DATABASE a été interrompu",
                row["name"],
                "Personne ne peut plus y entrer, mais ses fichiers occupent encore les disques.",
                f"finissez de la supprimer : {_drop(row['name'])}",
            )


def undeclared(facts: Facts) -> Iterator[Finding]:
    """Name the closed databases that databases.yml lacks."""
    for row in facts["databases"]:
        if row["declared"] or row["invalid"]:
            continue
        if row["kept_from"] == row["name"]:
            yield Finding(
                Code.LEFTOVER_DATA,
                f"Base {row['name']} : ramenée par une restauration, et absente de databases.yml",
                row["name"],
                "Elle est fermée, mais ses données sont de nouveau répliquées et sauvegardées.",
                "déclarez-la dans databases.yml pour la rouvrir ; si elle ne sert plus : "
                + _drop(row["name"]),
            )
        elif row["kept_from"]:
            yield Finding(
                Code.UNDECLARED_DATABASE,
                f"Base {row['name']} : état de {row['kept_from']} gardé par une restauration",
                row["name"],
                "Elle pèse sur les disques et sur les sauvegardes.",
                f"si elle ne sert plus : {_drop(row['name'])}",
            )
        elif row["closed"]:
            remedy = "« invoke trace --about 'ALTER DATABASE' » dit qui l'a fermée"
            if not row["reachable"]:
                remedy += f" ; {_admit_superuser(row['name'])}"
            yield Finding(
                Code.UNDECLARED_DATABASE,
                f"Base {row['name']} : fermée aux applications et absente de databases.yml",
                row["name"],
                "Elle n'est pas examinée, et rien ici ne dit à quoi elle sert.",
                remedy,
            )


def put_aside(facts: Facts) -> Iterator[Finding]:
    """Name the nodes that still keep their data from before a restore."""
    if nodes := ", ".join(row["node"] for row in facts["put_aside"]):
        yield Finding(
            Code.LEFTOVER_DATA,
            f"{nodes} : les données d'avant la dernière restauration sont encore de côté",
            reason="Elles occupent le disque, et une autre restauration du cluster serait refusée.",
            remedy="une fois les données restaurées vérifiées : « invoke restore.forget »",
        )


def drift(facts: Facts) -> Iterator[Finding]:
    """Name each change made by hand that matters."""
    for row in facts["drift"]:
        change = row["drift"]
        if change.effect is not Effect.NONE or change.repair is Repair.UP:
            severity = Severity.URGENT if change.effect is Effect.CLOSES else Severity.WARNING
            yield Finding(
                Code.DRIFT,
                str(change),
                change.name,
                "Cela a été changé à la main.",
                change.remedy,
                graded=severity,
            )


def stopped_archiving(facts: Facts) -> Iterator[Finding]:
    """Name the nodes on which `pgbackrest stop` was left."""
    reason = "L'archivage du WAL et les sauvegardes échouent dès qu'ils passent par là."
    return (Finding(Code.STOPPED_ARCHIVING, row["text"], reason=reason) for row in facts["stopped"])
