"""Name what holds back VACUUM, the WAL or the queue of NOTIFY."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product

from citadelle.base.numbers import count, duration, quantity
from citadelle.model.finding import Code, Finding, Severity, grade
from citadelle.model.parsing.quoting import literal
from citadelle.observe import doctor_locks, notify_queue
from citadelle.observe.doctor_advice import Facts, Row
from citadelle.observe.remedies import as_superuser, terminate
from citadelle.shared import thresholds

# For each age: its unit, its threshold, and what fails.
AGES = {
    "age": ("transactions", thresholds.XID_AGE, "toute écriture"),
    "multixact_age": ("multixacts", thresholds.MULTIXACT_AGE, "de partager un verrou de ligne"),
}
# Autovacuum starts at 20% of dead rows; twice as many means that it is not keeping up.
BLOATED, BLOATED_ROWS = 0.4, 50_000
UNANALYZED_ROWS = 10_000


def wraparound(facts: Facts) -> Iterator[Finding]:
    """Name the databases whose transaction or multixact IDs are too old."""
    for row, (kind, (unit, threshold, refused)) in product(facts["identifiers"], AGES.items()):
        if severity := grade(row[kind], threshold):
            freeze = as_superuser("VACUUM (FREEZE)", row["name"])
            yield Finding(
                Code.WRAPAROUND,
                f"Base {row['name']} : {count(row[kind] / 1e6)} millions de {unit} sans gel",
                row["name"],
                f"À 2 milliards, PostgreSQL refuse {refused}. Une vieille transaction ou un slot "
                f"retient sans doute l'autovacuum.{_oldest_table(facts, row['name'], kind)}",
                "traitez d'abord les transactions et les slots nommés ici, puis "
                + (freeze if row["reachable"] else "attendez l'autovacuum"),
                graded=severity,
            )


def _oldest_table(facts: Facts, database: str, kind: str) -> str:
    for row in facts["unfrozen"]:
        if (row["base"], row["kind"]) == (database, kind):
            held = f" ; le VACUUM du pid {row['worker']} la tient, et le vôtre l'attendrait"
            return f" La plus vieille table est {row['name']}{held if row['worker'] else ''}."
    return ""


def _is_old(transaction: Row) -> bool:
    is_long = transaction["seconds"] > thresholds.TRANSACTION_SECONDS.warning
    return bool(is_long or transaction["age"] > thresholds.HELD_XID_AGE.warning)


def prepared(facts: Facts) -> Iterator[Finding]:
    """Name the prepared transactions that are old, or that block sessions."""
    queues = doctor_locks.long_waits(facts)
    blocked = {row["base"] for row in queues if row["pid"] == doctor_locks.PREPARED}
    for row in facts["prepared"]:
        blocks = row["blocks"] and row["base"] in blocked
        if blocks or _is_old(row):
            commit = as_superuser(f"COMMIT PREPARED {literal(row['gid'])}", row["base"])
            rollback = as_superuser(f"ROLLBACK PREPARED {literal(row['gid'])}", row["base"])
            yield Finding(
                Code.PREPARED,
                f"Base {row['base']} : la transaction préparée {literal(row['gid'])}, de "
                f"{row['owner']}, attend depuis {duration(row['seconds'])} et "
                f"{quantity(row['age'], 'transaction')}",
                row["base"],
                "Des sessions attendent ses verrous, et elle retient VACUUM."
                if blocks
                else "Elle retient VACUUM et garde ses verrous, même après un redémarrage.",
                f"selon ce que son application a décidé, {commit} ou {rollback}",
                graded=Severity.URGENT if blocks else Severity.WARNING,
            )


def notifications(facts: Facts) -> Iterator[Finding]:
    """Say who keeps the queue of NOTIFY from being emptied."""
    return map(notify_queue.judge, facts["notifications"])


def feedback(facts: Facts) -> Iterator[Finding]:
    """Name the slots whose feedback holds back VACUUM."""
    for row in facts["feedback"]:
        if row["age"] <= thresholds.HELD_XID_AGE.warning:
            continue
        cause, remedy = "Une transaction y dure", "terminez-y la plus vieille transaction"
        if not row["active"]:
            cause, remedy = "Il ne réplique plus", _unread_slot_remedy(row)
        elif row.get("node"):
            remedy += f", que montre « invoke top --node {row['name']} »"
        yield Finding(
            Code.SLOT,
            f"{row['name']} retient VACUUM depuis {count(row['age'])} transactions",
            row["name"],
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


def slots(facts: Facts) -> Iterator[Finding]:
    """Name the slots that are lost, or that retain WAL for nobody."""
    for row in facts["slots"]:
        if row["status"] == "lost":
            yield Finding(
                Code.SLOT,
                f"Slot {row['name']} : il a perdu le journal qu'il devait garder",
                row["name"],
                "Qui s'en sert ne peut plus reprendre : un réplica se répare seul, un abonnement "
                "se refait.",
                _drop_slot(row["name"]),
            )
        elif (row["bytes"] or 0) > thresholds.SLOT_WAL_BYTES.warning and not row["active"]:
            yield Finding(
                Code.SLOT,
                f"Slot {row['name']} : personne ne le lit, il retient {row['bytes'] // 2**20} Mio",
                row["name"],
                "Le journal s'accumule sur le disque du primaire, jusqu'à max_slot_wal_keep_size.",
                _unread_slot_remedy(row),
            )


def transactions(facts: Facts) -> Iterator[Finding]:
    """Name the oldest transactions."""
    for row in facts["transactions"]:
        if _is_old(row):
            yield Finding(
                Code.LONG_TRANSACTION,
                f"Transaction ouverte depuis {duration(row['seconds'])} : {row['name']}, processus "
                f"{row['pid']}, base {row['base']}, {row['state']}",
                row["base"],
                "Tant qu'elle dure, aucune ligne morte n'est rendue dans aucune table.",
                f"si elle est oubliée, {terminate([row['pid']])}",
            )


def tables(facts: Facts) -> Iterator[Finding]:
    """Name the tables that autovacuum has not kept up with."""
    for row in facts["tables"]:
        if row["dead"] > max(BLOATED_ROWS, BLOATED * row["live"]):
            yield Finding(
                Code.DEAD_ROWS,
                f"Base {row['base']}, {row['name']} : {count(row['dead'])} lignes mortes pour "
                f"{count(row['live'])}",
                row["base"],
                "L'autovacuum ne suit pas, ou une vieille transaction le retient.",
                as_superuser(f"VACUUM (ANALYZE) {row['name']}", row["base"]),
            )
        elif row["live"] > UNANALYZED_ROWS and not row["analyzed"]:
            yield Finding(
                Code.UNANALYZED,
                f"Base {row['base']}, {row['name']} : {count(row['live'])} lignes, jamais "
                "analysées",
                row["base"],
                "Le planificateur choisit sans rien savoir d'elles.",
                as_superuser(f"ANALYZE {row['name']}", row["base"]),
            )
