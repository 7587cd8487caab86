"""Name what holds back VACUUM, the WAL or the queue of NOTIFY."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product

from citadelle.base.numbers import count, duration, quantity
from citadelle.model.parsing.quoting import literal
from citadelle.observe import (
    doctor_locks,
    notify_queue,
)
from citadelle.observe.doctor_advice import Advice, Facts, Row, Urgency
from citadelle.observe.remedies import as_superuser, terminate

BYTES_PER_GIB = 1024**3
HOUR = 3600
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
# Autovacuum starts at 20% of dead rows; twice as many means that it is not keeping up.
BLOATED, BLOATED_ROWS = 0.4, 50_000
UNANALYZED_ROWS = 10_000


def wraparound(facts: Facts) -> Iterator[Advice]:
    """Name the databases whose transaction or multixact IDs are too old."""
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


def prepared(facts: Facts) -> Iterator[Advice]:
    """Name the prepared transactions that are old, or that block sessions."""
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


def notifications(facts: Facts) -> Iterator[Advice]:
    """Say who keeps the queue of NOTIFY from being emptied."""
    for row in facts["notifications"]:
        yield Advice(
            Urgency.NOW if row["used"] >= USED_NOTIFY_QUEUE else Urgency.SOON,
            notify_queue.describe(row),
            notify_queue.CONSEQUENCE,
            notify_queue.remedy(row),
        )


def feedback(facts: Facts) -> Iterator[Advice]:
    """Name the slots whose feedback holds back VACUUM."""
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


def slots(facts: Facts) -> Iterator[Advice]:
    """Name the slots that are lost, or that retain WAL for nobody."""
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


def transactions(facts: Facts) -> Iterator[Advice]:
    """Name the oldest transactions."""
    for row in facts["transactions"]:
        if row["seconds"] > LONG_TRANSACTION_SECONDS or row["age"] > HELD_XID_AGE:
            yield Advice(
                Urgency.SOON,
                f"Transaction ouverte depuis {duration(row['seconds'])} : {row['name']}, processus "
                f"{row['pid']}, base {row['base']}, {row['state']}",
                "Tant qu'elle dure, aucune ligne morte n'est rendue dans aucune table.",
                f"si elle est oubliée, {terminate([row['pid']])}",
            )


def tables(facts: Facts) -> Iterator[Advice]:
    """Name the tables that autovacuum has not kept up with."""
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
