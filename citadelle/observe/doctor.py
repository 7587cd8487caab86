"""The rules of `invoke doctor`: turn the cluster's state and statistics into advice for a DBA."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import product

from rich.markup import escape

from citadelle.base.numbers import count, duration, quantity
from citadelle.base.progress import console, printable
from citadelle.databases.every_database import CLOSED
from citadelle.model.drift import Effect, Repair
from citadelle.model.parsing.quoting import entry, identifier, literal
from citadelle.observe import (
    doctor_bloat,
    doctor_disks,
    doctor_locks,
    doctor_publications,
    doctor_sequences,
    notify_queue,
)
from citadelle.observe.doctor_advice import WAITING_SECONDS, Advice, Facts, Row, Urgency, full_pools
from citadelle.observe.remedies import as_owner, as_superuser, terminate
from citadelle.observe.snapshot import Status

BYTES_PER_GIB = 1024**3
HOUR = 3600
DAY = 24 * HOUR
# VACUUM enters failsafe mode at 1.6 billion transactions, and PostgreSQL refuses writes at 2.1
# (manual, 24.1.5). Autovacuum freezes tables from 200 million, so beyond 500 something blocks it.
OLD_XID_AGE, CRITICAL_XID_AGE = 500_000_000, 1_200_000_000
# For each age: its unit, when it is too old, and what fails. Multixacts freeze from 400 million.
AGES = {
    "age": ("transactions", OLD_XID_AGE, "toute écriture"),
    "multixact_age": ("multixacts", 700_000_000, "de partager un verrou de ligne"),
}
# This is a quarter of the WAL that a slot may retain by default (config/patroni/patroni.yml.j2).
RETAINED_BYTES = BYTES_PER_GIB // 2
LONG_TRANSACTION_SECONDS = HOUR // 4
# VACUUM is said to be held back by what is older than this many transactions.
HELD_XID_AGE = 1_000_000
USED_NOTIFY_QUEUE = 0.5
USED_CONNECTIONS = 0.8
# Autovacuum starts at 20% of dead rows; twice as many means that it is not keeping up.
BLOATED, BLOATED_ROWS = 0.4, 50_000
UNANALYZED_ROWS = 10_000
USED_SEQUENCE, NEARLY_EXHAUSTED = 0.7, 0.99
SPILLED_BYTES_PER_DAY = 20 * BYTES_PER_GIB
# Blocks are 8 kB. The hit ratio is ignored below 80 GB read, while the cache may still be cold.
READ_BLOCKS, CACHED = 10_000_000, 0.9
# A commit is on the primary and on one standby.
COPIES = 2

HEADINGS = {
    Urgency.NOW: "[red]Tout de suite[/]",
    Urgency.SOON: "[yellow]Bientôt[/]",
    Urgency.LATER: "À l'occasion",
}


def advise(status: Status, facts: Facts) -> list[Advice]:
    """Return every piece of advice, most urgent first."""
    found = [Advice(Urgency.NOW, problem) for problem in status.summary()]
    # `status` only counts this drift; here each one gets its own advice.
    rest = replace(status, runtime_drift=[])
    found += [Advice(Urgency.SOON, warning) for warning in rest.warnings()]
    lesser = [{"drift": one} for one in status.runtime_drift if one.effect is not Effect.CLOSES]
    facts = facts | {"drift": [*facts["drift"], *lesser]}
    found += [advice for rule in RULES for advice in rule(facts)]
    found += _unused_second_copy(status)
    found += _single_monitoring_site(status)
    return sorted(found, key=lambda advice: advice.urgency)


def _unused_second_copy(status: Status) -> Iterator[Advice]:
    topology = status.topology
    streaming = (m.name for m in status.members if m.is_streaming and m.name in topology.pg)
    unused = [name for name in streaming if not topology.sync_priority(name)]
    is_alone = not any(member.is_sync_standby for member in status.members)
    has_no_spare = sum(bool(topology.sync_priority(node)) for node in topology.pg) <= COPIES
    if unused and (is_alone or has_no_spare) and topology.settings.synchronous_strict == "non":
        when = "Le primaire" if is_alone else "Dès qu'un nœud manque à son centre, le primaire"
        yield Advice(
            Urgency.NOW if is_alone else Urgency.LATER,
            f"{when} acquitte seul ses commits, alors que {unused[0]} le suit",
            "Ce réplica distant peut en être la seconde copie ; chaque commit attendrait le lien.",
            "écrivez REMOTE_REPLICATION=secours dans .env, puis « invoke up » (docs/failover.md)",
        )


def _single_monitoring_site(status: Status) -> Iterator[Advice]:
    topology = status.topology
    if not topology.several or not topology.watch:
        return
    first, *others = topology.watch
    site = topology.datacenter(first)
    other_sites = [name for name in topology.inventory.datacenters if name != site]
    where = f"un serveur de {other_sites[0]}" if other_sites else "un autre serveur"
    if not others:
        second = "watch2" if first == "watch1" else "watch1"
        yield Advice(
            Urgency.SOON,
            f"Si {topology.machine(first).name} s'arrête, plus aucune alerte ne part",
            f"{first} est le seul nœud de supervision, et ne peut pas signaler sa propre perte.",
            f"ajoutez {second} à {where} dans machines.yml, puis « invoke certs up » "
            "(docs/supervision.md)",
        )
    elif other_sites and topology.datacenter(others[0]) == site:
        yield Advice(
            Urgency.LATER,
            f"Si {site} est perdu, plus aucune alerte ne part",
            "Les deux nœuds de supervision y sont.",
            f"donnez {others[0]} à {where} dans machines.yml, puis « invoke certs up »",
        )


def show(found: list[Advice]) -> None:
    """Print the advice grouped by urgency, with control characters in names escaped."""
    for urgency, heading in HEADINGS.items():
        if chosen := [advice for advice in found if advice.urgency == urgency]:
            console.print(f"\n{heading}")
        for advice in chosen:
            show_one(advice)
    looked = f"{quantity(len(RULES), 'règle')} et l'état du cluster regardés"
    console.print(f"\n{quantity(len(found), 'conseil')} ; {looked}.")


def show_one(advice: Advice) -> None:
    """Print one piece of advice."""
    lines = [f"  • {advice.seen}"]
    lines += [f"    {advice.reason}"] if advice.reason else []
    lines += [f"    → {advice.remedy}"] if advice.remedy else []
    # Let the terminal wrap the lines, so that a command can be copied in one piece.
    console.print(escape("\n".join(map(printable, lines))), soft_wrap=True)


def _as_owner(sql: str, row: Row) -> str:
    return as_owner(sql, row["base"], declared=row["declared"])


def _drop(database: str) -> str:
    return f"« invoke db.drop {shlex.quote(database)} »"


def _admit_superuser(database: str) -> str:
    sql = f"ALTER DATABASE {identifier(database)} ALLOW_CONNECTIONS true CONNECTION LIMIT 0"
    return f"pour ne l'ouvrir qu'au superutilisateur : {as_superuser(sql)}"


def _lost(facts: Facts) -> Iterator[Advice]:
    return (Advice(Urgency.NOW, row["text"]) for row in facts["lost"])


def _unexamined(facts: Facts) -> Iterator[Advice]:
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


def _half_dropped(facts: Facts) -> Iterator[Advice]:
    for row in facts["databases"]:
        # A declared one is reported as drift, with the way to bring it back.
        if row["invalid"] and not row["declared"]:
            yield Advice(
                Urgency.SOON,
                f"Base {row['name']} : un DROP DATABASE a été interrompu",
                "Personne ne peut plus y entrer, mais ses fichiers occupent encore les disques.",
                f"finissez de la supprimer : {_drop(row['name'])}",
            )


def _undeclared(facts: Facts) -> Iterator[Advice]:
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


def _put_aside(facts: Facts) -> Iterator[Advice]:
    if nodes := ", ".join(row["node"] for row in facts["put_aside"]):
        yield Advice(
            Urgency.SOON,
            f"{nodes} : les données d'avant la dernière restauration sont encore de côté",
            "Elles occupent le disque, et une autre restauration du cluster serait refusée.",
            "une fois les données restaurées vérifiées : « invoke restore.forget »",
        )


def _drift(facts: Facts) -> Iterator[Advice]:
    for row in facts["drift"]:
        change = row["drift"]
        if change.effect is not Effect.NONE or change.repair is Repair.UP:
            urgency = Urgency.NOW if change.effect is Effect.CLOSES else Urgency.SOON
            yield Advice(urgency, str(change), "Cela a été changé à la main.", change.remedy)


def _stopped_archiving(facts: Facts) -> Iterator[Advice]:
    reason = "L'archivage du WAL et les sauvegardes échouent dès qu'ils passent par là."
    return (Advice(Urgency.NOW, row["text"], reason) for row in facts["stopped"])


def _wraparound(facts: Facts) -> Iterator[Advice]:
    for row, (kind, (unit, old, refused)) in product(facts["identifiers"], AGES.items()):
        if row[kind] > old:
            freeze = as_superuser("VACUUM (FREEZE)", row["name"])
            yield Advice(
                Urgency.NOW if row[kind] > CRITICAL_XID_AGE else Urgency.SOON,
                f"Base {row['name']} : {count(row[kind] / 1e6)} millions de {unit} sans gel",
                f"À 2 milliards, PostgreSQL refuse {refused}. Une vieille transaction ou un slot "
                f"retient sans doute l'autovacuum.{_oldest_table(facts, row['name'], kind)}",
                "traitez d'abord les transactions et les slots nommés ici, puis "
                + (freeze if row["reachable"] else "attendez l'autovacuum"),
            )


def _oldest_table(facts: Facts, database: str, kind: str) -> str:
    for row in facts["unfrozen"]:
        if (row["base"], row["kind"]) == (database, kind):
            held = f" ; le VACUUM du pid {row['worker']} la tient, et le vôtre l'attendrait"
            return f" La plus vieille table est {row['name']}{held if row['worker'] else ''}."
    return ""


def _prepared(facts: Facts) -> Iterator[Advice]:
    queues = doctor_locks.long_waits(facts)
    blocked = {row["base"] for row in queues if row["pid"] == doctor_locks.PREPARED}
    for row in facts["prepared"]:
        blocks = row["blocks"] and row["base"] in blocked
        if blocks or row["seconds"] > LONG_TRANSACTION_SECONDS or row["age"] > HELD_XID_AGE:
            commit = as_superuser(f"COMMIT PREPARED {literal(row['gid'])}", row["base"])
            rollback = as_superuser(f"ROLLBACK PREPARED {literal(row['gid'])}", row["base"])
            yield Advice(
                Urgency.NOW if blocks else Urgency.SOON,
                f"Base {row['base']} : la transaction préparée {literal(row['gid'])}, de "
                f"{row['owner']}, attend depuis {duration(row['seconds'])} et "
                f"{quantity(row['age'], 'transaction')}",
                "Des sessions attendent ses verrous, et elle retient VACUUM."
                if blocks
                else "Elle retient VACUUM et garde ses verrous, même après un redémarrage.",
                f"selon ce que son application a décidé, {commit} ou {rollback}",
            )


def _notifications(facts: Facts) -> Iterator[Advice]:
    for row in facts["notifications"]:
        yield Advice(
            Urgency.NOW if row["used"] >= USED_NOTIFY_QUEUE else Urgency.SOON,
            notify_queue.describe(row),
            notify_queue.CONSEQUENCE,
            notify_queue.remedy(row),
        )


def _feedback(facts: Facts) -> Iterator[Advice]:
    for row in facts["feedback"]:
        if row["age"] <= HELD_XID_AGE:
            continue
        cause, remedy = "Une transaction y dure", "terminez-y la plus vieille transaction"
        if not row["active"]:
            cause, remedy = "Il ne réplique plus", _unread_slot_remedy(row)
        elif row.get("node"):
            remedy += f", que montre « invoke top --node {row['name']} »"
        yield Advice(
            Urgency.SOON,
            f"{row['name']} retient VACUUM depuis {count(row['age'])} transactions",
            f"{cause} : aucune ligne morte n'est rendue (hot_standby_feedback).",
            remedy,
        )


def _drop_slot(name: str) -> str:
    return as_superuser(f"SELECT pg_drop_replication_slot({literal(name)})")


def _unread_slot_remedy(row: Row) -> str:
    if row.get("node"):
        return f"« invoke status » dit pourquoi {row['name']} ne réplique plus"
    drop = _drop_slot(row["name"])
    if row.get("declared"):
        drop = f"ôtez-le de databases.yml, puis « invoke db.slot {row['name']} --drop »"
    return f"relancez qui le lit ; si son consommateur est abandonné, {drop}"


def _slots(facts: Facts) -> Iterator[Advice]:
    for row in facts["slots"]:
        if row["status"] == "lost":
            yield Advice(
                Urgency.SOON,
                f"Slot {row['name']} : il a perdu le journal qu'il devait garder",
                "Qui s'en sert ne peut plus reprendre : un réplica se répare seul, un abonnement "
                "se refait.",
                _drop_slot(row["name"]),
            )
        elif (row["bytes"] or 0) > RETAINED_BYTES and not row["active"]:
            yield Advice(
                Urgency.SOON,
                f"Slot {row['name']} : personne ne le lit, il retient {row['bytes'] // 2**20} Mio",
                "Le journal s'accumule sur le disque du primaire, jusqu'à max_slot_wal_keep_size.",
                _unread_slot_remedy(row),
            )


def _imports(facts: Facts) -> Iterator[Advice]:
    for row in facts["arrivals"]:
        if not row["follows"]:
            yield Advice(
                Urgency.NOW,
                f"Base {row['name']} : elle ne suit plus le serveur dont elle vient",
                "Il garde son journal pour elle, jusqu'à remplir son disque.",
                f"« invoke db.import {shlex.quote(row['name'])} » dit ce qui l'arrête",
            )


def _transactions(facts: Facts) -> Iterator[Advice]:
    for row in facts["transactions"]:
        if row["seconds"] > LONG_TRANSACTION_SECONDS or row["age"] > HELD_XID_AGE:
            yield Advice(
                Urgency.SOON,
                f"Transaction ouverte depuis {duration(row['seconds'])} : {row['name']}, processus "
                f"{row['pid']}, base {row['base']}, {row['state']}",
                "Tant qu'elle dure, aucune ligne morte n'est rendue dans aucune table.",
                f"si elle est oubliée, {terminate([row['pid']])}",
            )


def _connections(facts: Facts) -> Iterator[Advice]:
    (row,) = facts["connections"]
    if row["used"] > USED_CONNECTIONS * row["most"]:
        yield Advice(
            Urgency.SOON,
            f"{row['used']} connexions à PostgreSQL sur {row['most']}",
            "Les suivantes seront refusées.",
            f"PG_MAX_CONNECTIONS={row['most'] * 3 // 2} dans .env, puis « invoke up » ; ou "
            "passez des applications en mode transaction",
        )


def _idle_transactions(facts: Facts) -> Iterator[Advice]:
    """Name the idle transactions, whatever their age, once clients wait for their connections."""
    waiting = full_pools(facts)
    (server,) = facts["connections"]
    full = server["used"] > USED_CONNECTIONS * server["most"]
    for row in facts["holders"]:
        if not row["locked"] and (full or row["base"] in waiting):
            yield Advice(
                Urgency.NOW,
                f"Base {row['base']}, rôle {row['name']} : "
                f"{quantity(row['sessions'], 'transaction ouverte')} sans rien faire (idle in "
                f"transaction), depuis {duration(row['seconds'])} au plus ; application "
                f"{row['application'] or '(sans nom)'}",
                "Chacune garde une connexion, alors que d'autres clients en manquent.",
                "faites-lui finir ses transactions ; pour annuler les plus anciennes, "
                + terminate(row["pids"]),
            )


def _pools(facts: Facts) -> Iterator[Advice]:
    # Where sessions hold connections for nothing, a larger pool is no remedy.
    explained = {row["base"] for row in facts["holders"]}
    for row in facts["pools"]:
        if int(row["maxwait"]) >= WAITING_SECONDS and row["base"] in explained:
            clients = quantity(int(row["cl_waiting"]), "client")
            yield Advice(
                Urgency.SOON,
                f"{row['name']} : {clients} en attente, depuis {row['maxwait']} s",
                "Des sessions inactives ou bloquées tiennent les connexions du pool.",
                "traitez d'abord celles qui sont nommées ici",
            )
        elif int(row["maxwait"]) >= WAITING_SECONDS:
            yield Advice(
                Urgency.SOON,
                f"{row['name']} : {quantity(int(row['cl_waiting']), 'client')} en attente, depuis "
                f"{row['maxwait']} s",
                "Toutes les connexions du pool servent : requêtes lentes, ou pool trop petit.",
                "réduisez le pool de l'application, ou augmentez PG_MAX_CONNECTIONS"
                if row.get("shares_sessions")
                else "« invoke top » montre les requêtes lentes ; sinon, augmentez "
                "PGBOUNCER_POOL_SIZE",
            )


def _session_shortage(facts: Facts) -> Iterator[Advice]:
    for row in facts["shortage"]:
        yield Advice(
            Urgency.SOON,
            row["text"],
            "Au-delà, un client attend le départ d'un autre, puis échoue (query_wait_timeout).",
            f"PG_MAX_CONNECTIONS={row['needed']} dans .env, puis « invoke up » ; ou réduisez les "
            "pools des applications",
        )


def _frequent_logins(facts: Facts) -> Iterator[Advice]:
    for row in facts["logins"]:
        yield Advice(
            Urgency.LATER,
            f"Base {row['base']} : {row['rate']} connexions par seconde en mode session",
            "Chacune démarre un processus de PostgreSQL, et PgBouncer les ouvre une à une.",
            "donnez un pool à l'application, ou « reuse_sessions: oui » à la base (databases.yml)",
        )


def _tunnelled(facts: Facts) -> Iterator[Advice]:
    for row in facts["tunnelled"]:
        yield Advice(
            Urgency.LATER,
            "Entre les machines, les connexions de PgBouncer passent encore par le tunnel",
            "Le chemin direct évite trois passages par HAProxy à chaque requête.",
            "mettez POOLED_PATH_BETWEEN_MACHINES=direct dans .env ; ouvrez le port "
            f"{row['port']} des PostgreSQL à {', '.join(row['machines'])} (« invoke flows » "
            "écrit les règles) ; puis « invoke up »",
        )


def _single_entries(facts: Facts) -> Iterator[Advice]:
    rows = facts["single_entries"]
    if not rows:
        return
    places = " et ".join(f"{row['node']} (sur {row['server']})" for row in rows)
    additions = " et ".join(f"{row['new']} à {row['other']}" for row in rows)
    yield Advice(
        Urgency.SOON,
        f"Le centre préféré n'a qu'une entrée : {places}",
        "Après la perte de ce serveur, les requêtes passent par un autre centre, s'il a une "
        "entrée, et traversent alors deux fois le lien.",
        f"dans machines.yml, donnez {additions} ; ouvrez les flux (« invoke flows ») ; lancez "
        "« invoke certs up » ; puis donnez aux applications les adresses de « invoke db.show »",
    )


def _session_needs(facts: Facts) -> Iterator[Advice]:
    for row in facts["needs"]:
        yield Advice(
            Urgency.SOON,
            f"Base {row['base']}, rôle {row['role']}, application "
            f"{row['application'] or '(sans nom)'} : {', '.join(row['kinds'])}",
            "Le mode transaction de PgBouncer refuse ou perd cet état de session ; la dernière "
            f"fois il y a {duration(row['seconds'])}.",
            f"dans l'adresse de cette application, nommez la base {entry(row['base'], '_session')}",
        )


def _serializable(facts: Facts) -> Iterator[Advice]:
    for row in facts["serializable"]:
        role, base = row["role"], row["base"]
        who = f"Rôle {role}" if role else "Tous les rôles"
        target = f"ROLE {identifier(role)}" if role else "ROLE ALL"
        if base:
            who += f", base {base}"
            target += f" IN DATABASE {identifier(base)}"
        yield Advice(
            Urgency.SOON,
            f"{who} : default_transaction_isolation vaut serializable",
            "Un réplica refuse ce niveau : toute lecture par le port des lectures, ou par une base "
            "_ro de PgBouncer, échoue.",
            "lisez-y par un autre compte, ou après BEGIN ISOLATION LEVEL REPEATABLE READ ; sinon, "
            + as_superuser(f"ALTER {target} RESET default_transaction_isolation"),
        )


def _temporary_files(facts: Facts) -> Iterator[Advice]:
    for row in facts["spills"]:
        if row["bytes"] * DAY > SPILLED_BYTES_PER_DAY * max(row["seconds"], DAY):
            yield Advice(
                Urgency.LATER,
                f"Base {row['name']} : {row['bytes'] // BYTES_PER_GIB} Gio de tris écrits sur "
                f"disque en {duration(row['seconds'])}",
                "Des tris et des jointures ne tiennent pas dans work_mem.",
                "donnez-en plus au rôle qui les fait : ALTER ROLE … SET work_mem = '64MB'",
            )


def _cache_hit_ratio(facts: Facts) -> Iterator[Advice]:
    (row,) = facts["reads"]
    share = row["cached"] / max(row["cached"] + row["read"], 1)
    if row["read"] > READ_BLOCKS and share < CACHED:
        yield Advice(
            Urgency.LATER,
            f"{100 * share:.0f} % seulement des lectures trouvent leur page en mémoire",
            "Les données qui servent ne tiennent pas dans le cache de PostgreSQL.",
            "augmentez PG_SHARED_BUFFERS_MB (un quart de PG_MEMORY_MB au plus) : « invoke up »",
        )


def _tables(facts: Facts) -> Iterator[Advice]:
    for row in facts["tables"]:
        if row["dead"] > max(BLOATED_ROWS, BLOATED * row["live"]):
            yield Advice(
                Urgency.SOON,
                f"Base {row['base']}, {row['name']} : {count(row['dead'])} lignes mortes pour "
                f"{count(row['live'])}",
                "L'autovacuum ne suit pas, ou une vieille transaction le retient.",
                as_superuser(f"VACUUM (ANALYZE) {row['name']}", row["base"]),
            )
        elif row["live"] > UNANALYZED_ROWS and not row["analyzed"]:
            yield Advice(
                Urgency.LATER,
                f"Base {row['base']}, {row['name']} : {count(row['live'])} lignes, jamais "
                "analysées",
                "Le planificateur choisit sans rien savoir d'elles.",
                as_superuser(f"ANALYZE {row['name']}", row["base"]),
            )


def _indexes(facts: Facts) -> Iterator[Advice]:
    for row in facts["indexes"]:
        drop = as_superuser(f"DROP INDEX CONCURRENTLY {row['name']}", row["base"])
        if row["leftover"]:
            cause, remedy = "C'est le reste d'un REINDEX ou d'un DROP INDEX interrompu", drop
        else:
            # The catalog does not say which of the two statements it was.
            cause = "Un CREATE INDEX ou un DROP INDEX CONCURRENTLY n'a pas abouti"
            remedy = as_superuser(f"REINDEX INDEX CONCURRENTLY {row['name']}", row["base"])
            if row["unique"]:
                remedy = f"ôtez les doublons s'il y en a, puis {remedy}"
            if not row["attached"]:  # PostgreSQL refuses to drop a part of a partitioned index
                remedy = f"s'il doit servir, {remedy} ; sinon, {drop}"
        yield Advice(
            Urgency.SOON,
            f"Base {row['base']}, index invalide : {row['name']}",
            f"{cause} : aucune requête ne s'en sert, et il peut ralentir les écritures.",
            remedy,
        )


def _partitioned_indexes(facts: Facts) -> Iterator[Advice]:
    for row in facts["partitioned_indexes"]:
        yield Advice(
            Urgency.SOON,
            f"Base {row['base']}, index partitionné incomplet : {row['name']}",
            "Au moins une partition n'a pas d'index valide qui lui soit attaché.",
            "attachez ceux qui manquent (ALTER INDEX … ATTACH PARTITION) ; ou refaites-le, ce qui "
            f"bloque la table jusqu'à la fin : {_as_owner(row['rebuild'], row)}",
        )


def _detachments(facts: Facts) -> Iterator[Advice]:
    for row in facts["detachments"]:
        yield Advice(
            Urgency.SOON,
            f"Base {row['base']} : la partition {row['name']} est à moitié détachée",
            f"Un DETACH PARTITION CONCURRENTLY a été interrompu : {row['parent']} ne montre plus "
            "ses lignes, et refuse un autre détachement de ce genre.",
            _as_owner(f"ALTER TABLE {row['parent']} DETACH PARTITION {row['name']} FINALIZE", row),
        )


def _extensions(facts: Facts) -> Iterator[Advice]:
    for row in facts["extensions"]:
        words = ("invoke", "db.extension", row["name"], "--base", row["base"], "--update")
        yield Advice(
            Urgency.LATER,
            f"Base {row['base']} : l'extension {row['name']} est en version {row['installed']}, "
            f"et l'image a la {row['available']}",
            "Ses objets SQL n'ont pas les corrections de cette version.",
            f"« {shlex.join(words)} »",
        )


def _sequences(facts: Facts) -> Iterator[Advice]:
    # A serial column overflows together with its sequence: one piece of advice is enough.
    narrow = {(r["base"], r["name"], r["used"]) for r in facts["sequences"] if r["column"]}
    sequences = {
        (r["base"], r["name"], r["used"]): r for r in facts["sequences"] if not r["column"]
    }
    for row in facts["sequences"]:
        if row["used"] <= USED_SEQUENCE:
            continue
        source = f"séquence {row['name']}" if row["name"] else "clé étrangère"
        numbers, remedy = "des numéros", _as_owner(row["widen"], row)
        if row["column"]:
            numbers += f" de la colonne {row['column']}"
            statements = [row["widen"]]
            if sequence := sequences.get((row["base"], row["name"], row["used"])):
                statements.append(sequence["widen"])
            remedy = "passez la colonne en bigint, ce qui bloque la table pendant sa réécriture : "
            remedy += _as_owner("; ".join(statements), row)
        elif (row["base"], row["name"], row["used"]) in narrow:
            continue
        yield Advice(
            Urgency.NOW if row["used"] > NEARLY_EXHAUSTED else Urgency.SOON,
            f"Base {row['base']}, {source} : {int(100 * row['used'])} % {numbers} sont pris",
            "Au dernier, toute insertion échoue.",
            remedy,
        )


RULES: tuple[Callable[[Facts], Iterator[Advice]], ...] = (
    _lost,
    _drift,
    _stopped_archiving,
    doctor_locks.blockers,
    _idle_transactions,
    doctor_sequences.late_sequences,
    doctor_publications.replica_identities,
    _prepared,
    _notifications,
    _unexamined,
    _half_dropped,
    _undeclared,
    _put_aside,
    _wraparound,
    _slots,
    _feedback,
    _imports,
    _transactions,
    _connections,
    _pools,
    _session_shortage,
    _frequent_logins,
    _tunnelled,
    _single_entries,
    _session_needs,
    _serializable,
    doctor_disks.filling_disks,
    _tables,
    doctor_bloat.bloat,
    _indexes,
    _partitioned_indexes,
    _detachments,
    _extensions,
    _sequences,
    doctor_sequences.unchecked_sequences,
    _temporary_files,
    _cache_hit_ratio,
)
